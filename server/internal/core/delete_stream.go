package core

import (
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// delete handles a request to delete a stream. It checks the expected version as if the request appended one new event,
// and then stages a tombstone (hard delete) or new metadata (soft delete).
func (w *writer) delete(r *Request) error {
	stream := r.Write.Stream
	event := messages.NewEvent{ID: w.newID()}
	d, err := w.decide(w.rules(r), stream, r.Write.Expected, []messages.NewEvent{event})
	if err != nil {
		return err
	}

	neverWritten := d.info.Last < 0 && d.info.head.Meta < 0
	if neverWritten && !r.Hard && w.rules(r).Generation >= Generation2110 {
		d.result = wrongVersion
	}
	switch d.result {
	case streamDeleted:
		r.Answer = RejectedWrite(messages.StreamDeleted, -1)
		return nil
	case accepted:
	default:
		r.Answer = RejectedWrite(messages.WrongExpectedVersion, d.info.Last)
		return nil
	}

	var position int64
	if r.Hard {
		event.Type = TypeStreamDeleted
		position, err = w.stage(stream, messages.DeletedNumber, &event)
	} else {
		event.Type = TypeMetadata
		event.ContentType = 1
		event.Data = fmt.Appendf(nil, softDeleteMetadata, w.node.Dialect.SoftDeleteNumber())
		position, err = w.stage(metaPrefix+stream, d.info.head.Meta+1, &event)
	}

	r.Answer = completed(0, 0, position)
	r.Answer.CurrentVersion = d.info.head.Meta + 1 // a soft delete reports the metastream's version
	if r.Hard {
		r.Answer.CurrentVersion = messages.DeletedNumber - 1
	}
	return err
}

// undeletion describes how to reopen a soft-deleted stream when a client writes to it again.
type undeletion struct {
	stream string // the stream to undelete, or "" if there is none
	from   int64  // the first event number that becomes readable
}

// undeletionFor returns the soft-deleted stream, if any, that a write brings back into use. A write to "orders"
// undeletes "orders", and so does a write to its metadata stream, "$$orders".
func (w *writer) undeletionFor(stream string, d *decision) (undeletion, error) {
	if d.info.softDeleted {
		return undeletion{stream: stream, from: d.info.Last + 1}, nil
	}

	// Writing a stream's metadata also undoes a soft delete, so check whether this is a metadata stream.
	of, ok := strings.CutPrefix(stream, metaPrefix)
	if !ok {
		return undeletion{}, nil
	}
	info, err := w.staged().Info(of)
	if err != nil || !info.softDeleted {
		return undeletion{}, err
	}

	// A stream can be soft-deleted and then hard-deleted, which gives it the highest possible event number.
	// EventStoreDB still undeletes it from that number plus one, so we do too.
	if info.Deleted {
		return undeletion{stream: of, from: w.node.Dialect.SoftDeleteNumber() + 1}, nil
	}
	return undeletion{stream: of, from: info.Last + 1}, nil
}

// undelete reopens a soft-deleted stream by staging new metadata that hides only the events from before the delete. It
// does nothing if the current metadata is not a JSON object.
func (w *writer) undelete(u undeletion) error {
	head, err := w.store.Head(u.stream, store.Staged)
	if err != nil {
		return err
	}
	old, err := w.staged().EventRecord(metaPrefix+u.stream, head.Meta)
	if err != nil {
		return err
	}

	data, ok := w.node.Dialect.withTruncateBefore(old.Data, u.from)
	if !ok {
		return nil
	}

	event := messages.NewEvent{ID: w.newID(), Type: TypeMetadata, ContentType: 1, Data: data}
	_, err = w.stage(metaPrefix+u.stream, head.Meta+1, &event)
	return err
}
