package core

import (
	"fmt"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// delete decides a delete. It follows the rules for the write of one event with a new id.
func (w *writer) delete(r *Request) error {
	stream := r.Write.Stream
	event := messages.NewEvent{ID: w.newID()}
	d, err := w.decide(w.rules(r), stream, r.Write.Expected, []messages.NewEvent{event})
	if err != nil {
		return err
	}
	if neverWritten := d.info.Last < 0 && d.info.head.Meta < 0; neverWritten && !r.Hard && w.rules(r).Generation >= Generation2110 {
		d.verdict = wrongVersion
	}
	switch d.verdict {
	case streamDeleted:
		r.Answer = RefusedWrite(messages.StreamDeleted, -1)
		return nil
	case appendAll:
	default:
		r.Answer = RefusedWrite(messages.WrongExpectedVersion, d.info.Last)
		return nil
	}
	var position int64
	if r.Hard {
		event.Type = TypeStreamDeleted
		position, err = w.stage(stream, messages.DeletedNumber, &event, w.batchTime)
	} else {
		event.Type, event.ContentType, event.Data = TypeMetadata, 1, fmt.Appendf(nil, softDeleteMetadata, w.node.Dialect.SoftDeleteNumber())
		position, err = w.stage(metaPrefix+stream, d.info.head.Meta+1, &event, w.batchTime)
	}
	r.Answer = completed(0, 0, position)
	r.Answer.CurrentVersion = d.info.head.Meta + 1 // of the metadata, not of the stream
	if r.Hard {
		r.Answer.CurrentVersion = messages.DeletedNumber - 1
	}
	return err
}

// undeletion is a soft-deleted stream that a write makes readable again, from one event number on.
type undeletion struct {
	stream string // "" for none
	from   int64
}

// undeletionFor returns the stream that a write undeletes: the stream itself or, for a write to a metastream, the
// stream that it belongs to.
func (w *writer) undeletionFor(stream string, d *decision) (undeletion, error) {
	if d.info.softDeleted {
		return undeletion{stream: stream, from: d.info.Last + 1}, nil
	}
	of, ok := strings.CutPrefix(stream, metaPrefix)
	if !ok {
		return undeletion{}, nil
	}
	info, err := w.staged().Info(of)
	if err != nil || !info.softDeleted {
		return undeletion{}, err
	}
	if info.Deleted { // a real server counts on from the number of the tombstone
		return undeletion{stream: of, from: w.node.Dialect.SoftDeleteNumber() + 1}, nil
	}
	return undeletion{stream: of, from: info.Last + 1}, nil
}

// undelete changes the metadata of a soft-deleted stream so that only its old events stay hidden. Metadata that are not
// a JSON object are left as they are.
func (w *writer) undelete(u undeletion, now time.Time) error {
	head, err := w.store.Head(u.stream, store.Staged)
	if err != nil {
		return err
	}
	old, err := w.staged().metadataEvent(u.stream, head.Meta)
	if err != nil {
		return err
	}
	data, ok := w.node.Dialect.withTruncateBefore(old.Data, u.from)
	if !ok {
		return nil
	}
	event := messages.NewEvent{ID: w.newID(), Type: TypeMetadata, ContentType: 1, Data: data}
	_, err = w.stage(metaPrefix+u.stream, head.Meta+1, &event, now)
	return err
}
