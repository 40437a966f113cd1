package listener

import (
	"context"
	"fmt"
	"iter"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// The server writes a secondary index after the log and in the same order. So a read of an index is complete up to its
// last event, and says nothing about the log after that.

// index returns the index that the listener follows. Its name is empty if there is none.
func (s *settings) index() filters.Index { return filters.IndexOf(s.cfg.Stream, s.filter) }

// readUntil reads the stream of the listener. If the listener follows an index that ends before until, the log has the
// remaining events. A user-defined index cannot be completed from the log, which is an error.
func (s *settings) readUntil(
	ctx context.Context, from, until eventstore.Checkpoint, opts []eventstore.ReadOption,
) iter.Seq2[eventstore.ResolvedEvent, error] {
	events, x := s.client.ReadStream(ctx, s.cfg.Stream, from, opts...), s.index()
	if x.Name == "" {
		return events
	}
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		at := from
		for e, err := range events {
			if !yield(e, err) || err != nil {
				return
			}
			at = e.Checkpoint()
		}
		if !x.IsUserDefined() {
			x.InLog(ctx, s.client, at, until, s.readOptions()...)(yield)
		} else if err := s.checkNoneUnindexed(ctx, at, until); err != nil {
			yield(eventstore.ResolvedEvent{}, err)
		}
	}
}

// endOfPatch returns what End means for a patch. That is the end of the stream, or of a user-defined index.
func (s *settings) endOfPatch(ctx context.Context) (eventstore.Checkpoint, error) {
	if !s.index().IsUserDefined() {
		return s.endOf(ctx, s.cfg.Stream)
	}
	for e, err := range s.client.ReadAll(ctx, eventstore.End,
		eventstore.Options(s.cfg.CallOptions...), *s.filter, eventstore.Backward(), eventstore.Limit(1)) {
		if err != nil {
			return eventstore.Start, err
		}
		return e.Checkpoint(), nil
	}
	return eventstore.Start, nil
}

// checkPatchable returns an error if a user-defined index may lack events of a range. A patch asks before it saves its
// range, because it could never be completed if the index gets no further event.
func (s *settings) checkPatchable(ctx context.Context, from, until eventstore.Checkpoint) error {
	if !s.index().IsUserDefined() {
		return nil
	}
	end, err := s.endOfPatch(ctx)
	if err != nil {
		return err
	}
	if ordering.After(from, end) {
		end = from
	}
	return s.checkNoneUnindexed(ctx, end, until)
}

// checkNoneUnindexed returns an error if the log has an event between two checkpoints that the server may still add to a
// user-defined index. The index has no event after from.
func (s *settings) checkNoneUnindexed(ctx context.Context, from, until eventstore.Checkpoint) error {
	x := s.index()
	for e, err := range x.InLog(ctx, s.client, from, until, s.readOptions()...) {
		if err != nil {
			return err
		}
		return fmt.Errorf("the patch ends %v, but the index %q has no event at or after %v and may be lagging behind the log; "+
			"retry when the index has a later event, or set Until to End to patch only the indexed events", until, x.Name, e.Position)
	}
	return nil
}
