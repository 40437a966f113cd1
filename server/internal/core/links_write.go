package core

import (
	"bytes"
	"fmt"
	"strconv"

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
	Epoch          int64 // the epoch of the projection that wrote the link; positive after a reset
}

// indexMetadata is the metadata given to the streams that projections write links to. It lets everyone read them.
const indexMetadata = `{"$acl":{"$r":"$all","$mr":"$all"}}`

// LinkEpoch extracts the projection's epoch from the metadata of a link, and reports whether a projection wrote it.
// Such metadata starts with {"$v":"PROJECTION:EPOCH:VERSION:, where VERSION equals the epoch, or is 1 for epoch -1.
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
	r.Requester = to
	r.links = b
	r.local = true
	n.Submit(r)
}

func (w *writer) writeLinks(b *LinkBatch) error {
	for i := range b.Links {
		if err := w.writeLink(&b.Links[i]); err != nil {
			return err
		}
	}
	return nil
}

// writeLink stages a projection's link at the end of its index stream. The link is dropped if that stream has been
// hard-deleted.
func (w *writer) writeLink(l *Link) error {
	info, err := w.staged().Info(l.Stream)
	if err != nil || info.Deleted {
		return err
	}

	// Write the stream's metadata first in two cases. A new stream needs it, to let everyone read the stream. After a
	// projection reset, it truncates the stream, so that readers no longer see the old links.
	truncate, err := w.beginsEpoch(l, info.Last)
	if err != nil {
		return err
	}
	if info.Last < 0 || truncate {
		e := messages.NewEvent{ID: w.newID(), Type: TypeMetadata, ContentType: 1, Data: []byte(indexMetadata)}
		if truncate {
			e.Data = fmt.Appendf(nil, `{"$tb":%d,%s`, info.Last+1, indexMetadata[1:])
		}
		if _, err := w.stage(metaPrefix+l.Stream, info.head.Meta+1, &e); err != nil {
			return err
		}
	}

	e := messages.NewEvent{ID: w.newID(), Type: l.Type, Data: l.Data, Metadata: l.Metadata}
	if _, err := w.stage(l.Stream, info.Last+1, &e); err != nil {
		return err
	}

	if info.softDeleted && info.Last >= 0 && !truncate {
		return w.undelete(undeletion{stream: l.Stream, from: info.Last + 1})
	}
	return nil
}

// beginsEpoch reports whether l is the first link written to its stream since the projection was reset. Each link
// carries an epoch, a number that grows with every reset, so l is the first if the previous link's epoch is lower.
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
		return !ok // look past events that a user, not the projection, wrote to this stream
	})
	return begins, err
}
