package eventsrc

import (
	"context"
	"iter"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Poll implements the Follow method of a [Storage] that has no change notifications. It yields all events starting at
// number from, and then checks for new ones at the given interval. A second loop over the same sequence starts after
// the last event that the first loop received without leaving.
func Poll(
	ctx context.Context, storage Storage, stream string, from int64, interval time.Duration,
) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for {
			for e, err := range untilDone(ctx, engine.Events(ctx, storage, stream, from)) {
				if !yield(e, err) || err != nil {
					return
				}
				from = e.Original().Number + 1
			}

			if pause.For(ctx, interval) != nil {
				yield(eventstore.ResolvedEvent{}, pause.ContextError(ctx, nil))
				return
			}
		}
	}
}

// untilDone passes events through until ctx is done, and then yields the context's error. It does so even if more
// events are already buffered.
func untilDone(ctx context.Context, events iter.Seq2[eventstore.ResolvedEvent, error]) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for e, err := range events {
			if err == nil && ctx.Err() != nil {
				e, err = eventstore.ResolvedEvent{}, pause.ContextError(ctx, nil)
			}
			if !yield(e, err) || err != nil {
				return
			}
		}
	}
}
