package listener

import (
	"context"
	"math"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
)

// BatchHandler handles a batch of consecutive events. If it returns an error or panics, the listener passes it the
// events of the batch again one at a time, so that [Config.OnFailure] applies only to the event that fails. The handler
// must be idempotent. It may retain the events, but not the slice.
type BatchHandler func(ctx context.Context, batch []eventstore.ResolvedEvent) error

// NewBatch returns a listener that calls h with batches of up to [Config.SaveEvery] events. A batch is delivered early
// once [Config.SaveAfter] has passed since its first event, or when the listener catches up with the stream. Batches
// are therefore full during a catch-up, and a live event waits no longer than SaveAfter.
//
// The checkpoint is saved after each batch. If SaveEvery is not set, it is saved only once per second during a
// catch-up.
func NewBatch(c *eventstore.Client, cfg Config, h BatchHandler) (*Listener, error) {
	if cfg.Store == nil {
		cfg.Store = MemoryStore()
	}
	switch {
	case h == nil:
		return nil, cfg.invalid("the handler is nil")
	case cfg.Parallel > 1:
		return nil, cfg.invalid("Parallel must not be set: only New supports it")
	}
	return makeListener(c, cfg, func(base sinkBase) (sink, error) { return &batchSink{sinkBase: base, handle: h}, nil })
}

// batchSink is the sink of NewBatch.
type batchSink struct {
	sinkBase
	handle   BatchHandler
	failedTo eventstore.Checkpoint // after the last batch that has failed; the events up to there are handled one at a time
}

func (s *batchSink) batching() batching {
	return batching{maxEvents: s.cfg.SaveEvery, maxBytes: math.MaxInt, waitForMore: true, saveEvery: 1}
}

func (s *batchSink) apply(
	ctx, deliveryCtx context.Context, after eventstore.Checkpoint, events []eventstore.ResolvedEvent,
) (progress, error) {
	last := events[len(events)-1].Checkpoint()
	if last == s.failedTo {
		events = events[:1]
	}
	err := s.call(ctx, &events[0], func() error { return s.handle(ctx, events) })
	switch {
	case err == nil:
		return progress{point: history.After(&events[len(events)-1]), events: len(events), handled: len(events)}, nil
	case len(events) == 1, isStoreError(err), finalError(ctx, err) != nil:
		return progress{}, err
	}
	s.failedTo = last
	s.noteFailure(err)
	return s.apply(ctx, deliveryCtx, after, events)
}
