package streamcopy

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
func (s *Stream) isPlainDelete() bool { return s.From.Last >= 0 && SameRules(s.From.Metadata, nil) }

// findDeletedTB sets deletedTB by the version of the server, if the round needs it.
func (t *ServerSink) findDeletedTB(ctx context.Context, p *Plan) error {
	i := slices.IndexFunc(p.Round, func(s *Stream) bool {
		return s.Err == nil && s.deletes && s.From.Soft && !s.isPlainDelete()
	})
	if i < 0 || t.deletedTB != 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	t.deletedTB = streammeta.Deleted
	if since20, err := t.Client.Transport().KnowsFilters(ctx); since20 || err != nil {
		return err
	}
	_, err := t.Client.Append(ctx, streammeta.Prefix+p.Round[i].Name, wrongVersion, nil, t.CallOptions())
	var conflict *eventstore.WrongExpectedVersionError
	if !errors.As(err, &conflict) {
		return p.tolerate(p.Round[i], err)
	}
	if conflict.Actual == eventstore.Any { // servers before 4.0 do not say the actual version
		t.deletedTB = streammeta.Deleted32
	}
	return nil
}

// deletedMetadata returns the metadata of a soft-deleted stream for this server.
func (t *ServerSink) deletedMetadata(s *Stream) []byte {
	if RulesOf(s.From.Metadata).TruncateBefore == t.deletedTB {
		return s.From.Metadata
	}
	return streammeta.WithTruncateBefore(s.From.Metadata, t.deletedTB)
}

// deleteInOrder deletes a stream after all appends in flight.
func (t *ServerSink) deleteInOrder(ctx context.Context, p *Plan, s *Stream) error {
	plain := s.From.Soft && s.isPlainDelete()
	// With InUse, only a real delete notices that a program has written to the stream meanwhile.
	pipes := t.keepsOrder && s.From.Soft && !p.InUse
	if pipes && (t.seenTB || !plain) {
		number := int64(s.prepared) + 1
		id := uuid.NewSHA1(uuid.NameSpaceURL, fmt.Appendf(nil, "delete/%d@%s", number, s.Name)) // each run makes the same id
		copy(id[len(id)-len(copiedMark):], copiedMark)
		e := eventstore.EventData{ID: id, Type: streammeta.EventType, JSON: true, Data: t.deletedMetadata(s)}
		return t.pipe(ctx, p, &piped{s: s, stream: streammeta.Prefix + s.Name, number: number, event: e})
	}
	if err := t.drain(ctx, p); err != nil || s.Err != nil {
		return err
	}
	if err := t.delete(ctx, s); err != nil || !pipes {
		return p.tolerate(s, err)
	}
	to := NoStream
	if err := t.readMetadata(ctx, s.Name, &to); err != nil && !transport.IsDeniedByNode(err) {
		return p.tolerate(s, err)
	}
	if to.Soft {
		t.deletedTB, t.seenTB = RulesOf(to.Metadata).TruncateBefore, true
	}
	return nil
}

// delete deletes a stream that is prepared, with calls of its own.
func (t *ServerSink) delete(ctx context.Context, s *Stream) (err error) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	switch {
	case s.From.Hard:
		_, err = t.Client.HardDelete(ctx, s.Name, eventstore.ExpectedVersion(s.To.Last), t.CallOptions())
		if errors.Is(err, eventstore.ErrStreamDeleted) { // by a run that was killed
			return nil
		}
	case s.isPlainDelete():
		_, err = t.Client.Delete(ctx, s.Name, eventstore.ExpectedVersion(s.From.Last), t.CallOptions())
	default:
		to := NoStream
		err = t.readMetadata(ctx, s.Name, &to)
		if err == nil && !to.Soft { // a second write would restore the stream
			_, err = t.setMetadata(ctx, s.Name, to.Version, t.deletedMetadata(s))
		}
	}
	return err
}
