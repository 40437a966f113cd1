package listener

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/causation"
	"github.com/goeventstore/eventstore/internal/app/history"
)

// sink handles events and stores the checkpoint. New, NewBatch and NewTx have one each.
type sink interface {
	// begin is called before the first event if the store has no checkpoint. from is Config.From, and start is the
	// checkpoint where the subscription began.
	begin(ctx context.Context, from eventstore.Checkpoint, start history.Point) error
	// batching returns how many events one call of apply may get, and how often save is called.
	batching(cfg *Config) batching
	// apply handles events, which are in order. The checkpoint before them is after. If it fails, none of the events
	// count as handled, and failed is the index of the event that the handler failed on, or -1. When deliveryCtx or ctx
	// has ended, it may leave out the last events.
	apply(
		ctx, deliveryCtx context.Context, after eventstore.Checkpoint, events []eventstore.ResolvedEvent,
	) (p progress, failed int, err error)
	// skipTo moves the checkpoint to a later one without handling events.
	skipTo(ctx context.Context, after eventstore.Checkpoint, to history.Point) (progress, error)
	// save stores a checkpoint that apply or skipTo has not stored.
	save(ctx context.Context, at history.Point) error
}

// batching says how a run passes events to a sink.
type batching struct {
	maxEvents   int  // per call of apply
	waitForMore bool // up to Config.SaveAfter; otherwise only buffered events are taken
	saveEvery   int  // handled events between two saves
}

// progress is the result of handling or skipping events.
type progress struct {
	point   history.Point // after the last of the events
	events  int           // that the checkpoint has passed
	handled int           // events, without those that were handled before or given up
	givenUp int           // events that were skipped after their last attempt
	saved   bool          // the checkpoint is stored
}

// sinks makes the sinks of a listener.
type sinks struct {
	newSink func(sinkBase) (sink, error) // of New, NewBatch or NewTx
	ids     *checkpointIDs
	calls   calls // of the handler
}

// open returns a sink that stores its checkpoint under this name.
func (s *sinks) open(name string, store Store) (sink, error) {
	return s.newSink(sinkBase{name: name, store: store, ids: s.ids, calls: &s.calls})
}

// forPatch returns a sink that calls h and has no checkpoint.
func (s *sinks) forPatch(h Handler) sink {
	return &handlerSink{sinkBase: sinkBase{calls: &s.calls}, handle: h}
}

// sinkBase is what every sink needs. Its methods store the checkpoint in a Store.
type sinkBase struct {
	name  string
	store Store
	ids   *checkpointIDs
	calls *calls
}

func (k *sinkBase) begin(ctx context.Context, from eventstore.Checkpoint, start history.Point) error {
	if !from.IsEnd() {
		return nil
	}
	// The next run must begin at the same event, and not at a later end.
	return k.save(ctx, start)
}

func (*sinkBase) skipTo(_ context.Context, _ eventstore.Checkpoint, to history.Point) (progress, error) {
	return progress{point: to, events: 1}, nil
}

func (k *sinkBase) save(ctx context.Context, at history.Point) error {
	if err := k.ids.save(ctx, k.store, k.name, at); err != nil {
		return wrapStoreError(fmt.Errorf("save the checkpoint %v: %w", at.Checkpoint, err))
	}
	return nil
}

// handlerSink is the sink of New. It handles one event at a time, and its methods may be called concurrently.
type handlerSink struct {
	sinkBase
	handle Handler
}

func (*handlerSink) batching(cfg *Config) batching {
	return batching{maxEvents: 1, saveEvery: cfg.SaveEvery}
}

func (s *handlerSink) apply(
	ctx, _ context.Context, _ eventstore.Checkpoint, events []eventstore.ResolvedEvent,
) (progress, int, error) {
	if err := s.calls.do(func() error { return s.handle(causation.HandlerContext(ctx, events[0]), events[0]) }); err != nil {
		return progress{}, 0, err
	}
	return progress{point: history.After(&events[0]), events: 1, handled: 1}, 0, nil
}
