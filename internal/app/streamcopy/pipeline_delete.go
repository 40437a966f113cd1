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

// The server's delete call cannot be pipelined, and it discards the stream's metadata. So we can also soft-delete a
// stream ourselves, by appending metadata that sets $tb, "truncate before", to a special number.

// deletion holds the special "truncate before" number by which this server marks a stream as soft-deleted.
type deletion struct {
	deletedTB int64 // 0 if no stream of the run needs it
	seenTB    bool  // the number was read back from a delete that the server did in this run
}

// isPlainDelete reports whether Client.Delete can reproduce the stream's soft delete. It cannot if the stream has other
// metadata, which Delete would remove, or has no events, because newer servers do not delete an empty stream.
func (s *Stream) isPlainDelete() bool { return s.From.Last >= 0 && SameRules(s.From.Metadata, nil) }

// findDeletedTB finds out which number marks a soft delete on this server version, if the round has to write it.
func (t *ServerSink) findDeletedTB(ctx context.Context, p *Plan) error {
	i := slices.IndexFunc(p.Round, func(s *Stream) bool {
		return s.Err == nil && s.deletes && s.From.Soft && !s.isPlainDelete()
	})
	if i < 0 || t.deletedTB != 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	t.deletedTB = streammeta.Deleted
	since20, err := t.Client.Transport().KnowsFilters(ctx)
	if since20 || err != nil {
		return err
	}

	_, err = t.Client.Append(ctx, streammeta.Prefix+p.Round[i].Name, wrongVersion, nil, t.CallOptions())
	var conflict *eventstore.WrongExpectedVersionError
	if !errors.As(err, &conflict) {
		return p.handleWriteError(p.Round[i], err)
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
	// The server's delete call cannot be pipelined, but we can soft-delete a stream by writing its metadata instead.
	// That write succeeds even if someone has just added events, so avoid it while applications are using the target.
	pipes := t.keepsOrder && s.From.Soft && !p.InUse
	if pipes && (t.seenTB || !plain) {
		number := int64(s.prepared) + 1
		// The ID is deterministic, so that every run writes the same event.
		id := uuid.NewSHA1(uuid.NameSpaceURL, fmt.Appendf(nil, "delete/%d@%s", number, s.Name))
		copy(id[len(id)-len(copiedIDSuffix):], copiedIDSuffix)
		e := eventstore.EventData{ID: id, Type: streammeta.EventType, JSON: true, Data: t.deletedMetadata(s)}
		return t.pipe(ctx, p, &pipelinedAppend{s: s, stream: streammeta.Prefix + s.Name, number: number, event: e})
	}

	if err := t.drain(ctx, p); err != nil || s.Err != nil {
		return err
	}
	if err := t.delete(ctx, s); err != nil || !pipes {
		return p.handleWriteError(s, err)
	}

	// A server marks a stream as deleted by setting "truncate before" in its metadata to a huge, version-specific
	// number. Learn that number now, so that we can delete other streams faster, by pipelining the same metadata write.
	to := NoStream
	if err := t.readMetadata(ctx, s.Name, &to); err != nil && !transport.IsDeniedByNode(err) {
		return p.handleWriteError(s, err)
	}
	if to.Soft {
		t.deletedTB = RulesOf(to.Metadata).TruncateBefore
		t.seenTB = true
	}
	return nil
}

// delete deletes a stream with ordinary calls, outside the pipeline. ServerSink.prepare must have run for it.
func (t *ServerSink) delete(ctx context.Context, s *Stream) (err error) {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()

	switch {
	case s.From.Hard:
		_, err = t.Client.HardDelete(ctx, s.Name, eventstore.ExpectedVersion(s.To.Last), t.CallOptions())
		if errors.Is(err, eventstore.ErrStreamDeleted) { // an earlier run deleted it before it was killed
			return nil
		}
	case s.isPlainDelete():
		_, err = t.Client.Delete(ctx, s.Name, eventstore.ExpectedVersion(s.From.Last), t.CallOptions())
	default:
		to := NoStream
		err = t.readMetadata(ctx, s.Name, &to)
		if err == nil && !to.Soft { // writing metadata to a deleted stream would undelete it
			_, err = t.setMetadata(ctx, s.Name, to.Version, t.deletedMetadata(s))
		}
	}
	return err
}
