package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// A soft delete is an append of metadata with a special $tb. So it can be in the pipeline, and can keep the other keys.

// deletion says how the server marks a stream as soft-deleted.
type deletion struct {
	deletedTB int64 // 0 if no stream of the run needs it
	seenTB    bool  // the server itself has written it in this run
}

// isPlainDelete reports whether a call of Delete copies the soft delete of a stream. It would remove the other keys of the
// metadata, and newer servers do not delete a stream without events.
func (s *stream) isPlainDelete() bool { return s.from.last >= 0 && sameRules(s.from.metadata, nil) }

// findDeletedTB sets deletedTB by the version of the server, if the round needs it.
func (t *serverSink) findDeletedTB(ctx context.Context, p *plan) error {
	i := slices.IndexFunc(p.round, func(s *stream) bool {
		return s.err == nil && s.deletes && s.from.soft && !s.isPlainDelete()
	})
	if i < 0 || t.deletedTB != 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	t.deletedTB = streammeta.Deleted
	if since20, err := t.Client.Transport().KnowsFilters(ctx); since20 || err != nil {
		return err
	}
	_, err := t.Client.Append(ctx, streammeta.Prefix+p.round[i].name, wrongVersion, nil, t.calls())
	var conflict *eventstore.WrongExpectedVersionError
	if !errors.As(err, &conflict) {
		return p.tolerate(p.round[i], err)
	}
	if conflict.Actual == eventstore.Any { // servers before 4.0 do not say the actual version
		t.deletedTB = streammeta.Deleted32
	}
	return nil
}

// deletedMetadata returns the metadata of a soft-deleted stream for this server.
func (t *serverSink) deletedMetadata(s *stream) []byte {
	if rulesOf(s.from.metadata).TruncateBefore == t.deletedTB {
		return s.from.metadata
	}
	return streammeta.WithTruncateBefore(s.from.metadata, t.deletedTB)
}

// deleteInOrder deletes a stream after all appends in flight.
func (t *serverSink) deleteInOrder(ctx context.Context, p *plan, s *stream) error {
	plain := s.from.soft && s.isPlainDelete()
	// With InUse, only a real delete notices that a program has written to the stream meanwhile.
	pipes := t.keepsOrder && s.from.soft && !p.InUse
	if pipes && (t.seenTB || !plain) {
		number := int64(s.prepared) + 1
		id := uuid.NewSHA1(uuid.NameSpaceURL, fmt.Appendf(nil, "delete/%d@%s", number, s.name)) // each run makes the same id
		copy(id[len(id)-len(copiedMark):], copiedMark)
		e := eventstore.EventData{ID: id, Type: streammeta.EventType, JSON: true, Data: t.deletedMetadata(s)}
		return t.pipe(ctx, p, &piped{s: s, stream: streammeta.Prefix + s.name, number: number, event: e})
	}
	if err := t.drain(ctx, p); err != nil || s.err != nil {
		return err
	}
	if err := t.delete(ctx, s); err != nil || !pipes {
		return p.tolerate(s, err)
	}
	to := noStream
	if err := t.readMetadata(ctx, s.name, &to); err != nil && !transport.IsDeniedByNode(err) {
		return p.tolerate(s, err)
	}
	if to.soft {
		t.deletedTB, t.seenTB = rulesOf(to.metadata).TruncateBefore, true
	}
	return nil
}

// delete deletes a stream that is prepared, with calls of its own.
func (t *serverSink) delete(ctx context.Context, s *stream) (err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	switch {
	case s.from.hard:
		_, err = t.Client.HardDelete(ctx, s.name, eventstore.ExpectedVersion(s.to.last), t.calls())
		if errors.Is(err, eventstore.ErrStreamDeleted) { // by a run that was killed
			return nil
		}
	case s.isPlainDelete():
		_, err = t.Client.Delete(ctx, s.name, eventstore.ExpectedVersion(s.from.last), t.calls())
	default:
		to := noStream
		if err = t.readMetadata(ctx, s.name, &to); err == nil && !to.soft { // a second write would restore the stream
			_, err = t.setMetadata(ctx, s.name, to.version, t.deletedMetadata(s))
		}
	}
	return err
}
