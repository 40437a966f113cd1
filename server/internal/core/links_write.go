package core

import (
	"bytes"
	"fmt"
	"strconv"
	"time"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// LinkBatch has events that the projections add to index streams in one request.
type LinkBatch struct {
	Links []Link
	Term  uint64 // the term of the leader that made the links, 0 without a cluster
}

// Link is one event of an index stream.
type Link struct {
	Stream, Type   string
	Data, Metadata []byte
	Epoch          int64 // of its projection; positive after a reset
}

// indexMetadata is the metadata of an index stream: everybody may read it.
const indexMetadata = `{"$acl":{"$r":"$all","$mr":"$all"}}`

// LinkEpoch returns the epoch in the metadata of a link that a projection has written. They begin with
// {"$v":"PROJECTION:EPOCH:VERSION:, where the version is the epoch, or 1 for the epoch -1.
func LinkEpoch(metadata []byte) (epoch int64, ok bool) {
	rest, ok := bytes.CutPrefix(metadata, []byte(`{"$v":"`))
	numbers := bytes.SplitN(rest, []byte(":"), 4)
	if !ok || len(numbers) < 4 {
		return 0, false
	}
	epoch, err := strconv.ParseInt(string(numbers[1]), 10, 64)
	return epoch, err == nil && string(numbers[2]) == strconv.FormatInt(max(epoch, 1), 10)
}

// WriteLinks asks the writer to add links, and returns at once. The requester gets the reply.
func (n *Node) WriteLinks(b *LinkBatch, to Requester) {
	r := n.NewRequest()
	r.Requester, r.links, r.local = to, b, true
	n.Submit(r)
}

// writeLinks stages the links of a batch.
func (w *writer) writeLinks(b *LinkBatch) error {
	for i := range b.Links {
		if err := w.writeLink(&b.Links[i], w.batchTime); err != nil {
			return err
		}
	}
	return nil
}

// writeLink stages a link after the last event of its stream. A new stream begins with its metadata, and
// so does a new epoch: they hide the earlier links. A link to a hard-deleted stream is left out.
func (w *writer) writeLink(l *Link, now time.Time) error {
	info, err := w.staged().Info(l.Stream)
	if err != nil || info.Deleted {
		return err
	}
	truncate, err := w.beginsEpoch(l, info.Last)
	if err != nil {
		return err
	}
	if info.Last < 0 || truncate {
		e := messages.NewEvent{ID: w.newID(), Type: TypeMetadata, ContentType: 1, Data: []byte(indexMetadata)}
		if truncate {
			e.Data = fmt.Appendf(nil, `{"$tb":%d,%s`, info.Last+1, indexMetadata[1:])
		}
		if _, err := w.stage(metaPrefix+l.Stream, info.head.Meta+1, &e, now); err != nil {
			return err
		}
	}
	e := messages.NewEvent{ID: w.newID(), Type: l.Type, Data: l.Data, Metadata: l.Metadata}
	if _, err := w.stage(l.Stream, info.Last+1, &e, now); err != nil {
		return err
	}
	if info.softDeleted && info.Last >= 0 && !truncate {
		return w.undelete(undeletion{stream: l.Stream, from: info.Last + 1}, now)
	}
	return nil
}

// beginsEpoch reports whether the last link that a projection has written to the stream of l is of an earlier epoch.
// Events of users do not count.
func (w *writer) beginsEpoch(l *Link, last int64) (begins bool, err error) {
	if l.Epoch <= 0 || last < 0 {
		return false, nil
	}
	err = w.store.EventsBackward(l.Stream, 0, last, store.Staged, func(r *store.Record) bool {
		var e messages.EventRecord
		if e.Decode(r.Encoded, nil) != nil {
			return true
		}
		epoch, ok := LinkEpoch(e.Metadata)
		begins = ok && epoch < l.Epoch
		return !ok
	})
	return begins, err
}
