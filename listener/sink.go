package listener

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/causation"
	"github.com/goeventstore/eventstore/internal/app/history"
)

// sink handles events and stores the checkpoint. New and NewBatch have one each, and NewTx and NewTxBatch share one.
type sink interface {
	// begin is called before the first event if the store has no checkpoint. from is Config.From, and start is the
	// checkpoint where the subscription began.
	begin(ctx context.Context, from eventstore.Checkpoint, start history.Point) error
	// batching returns how many events one call of apply may get, and how often save is called.
	batching() batching
	// apply handles one or more of the events, beginning with the first. The checkpoint before them is after. If it fails,
	// none of them count as handled.
	apply(ctx, deliveryCtx context.Context, after eventstore.Checkpoint, events []eventstore.ResolvedEvent) (progress, error)
	// skipTo moves the checkpoint to a later one without handling events, unless guard fails. guard may be nil.
	skipTo(ctx context.Context, after eventstore.Checkpoint, to history.Point, guard guard) (progress, error)
	// save stores a checkpoint that apply or skipTo has not stored.
	save(ctx context.Context, at history.Point) error
	// replace stores what change makes of the stored checkpoint, or of Start if there is none. Only transactions make that atomic.
	replace(ctx context.Context, change func(eventstore.Checkpoint) (history.Point, error)) error
}

// guard gets the current checkpoint. With NewTx, no other process can move that during the call.
type guard func(ctx context.Context, at eventstore.Checkpoint) error

// progress is the result of handling or skipping events.
type progress struct {
	point   history.Point // after the last of the events
	events  int           // that the checkpoint has passed
	handled int           // events, without those that were handled before or given up
	givenUp int           // events that were skipped after their last attempt
	note    string        // of the held events; only from a transaction
	saved   bool          // the checkpoint is stored
}

// sinks makes the sinks of a listener.
type sinks struct {
	cfg     *Config
	newSink func(sinkBase) (sink, error) // of the constructor
	txSize  *txSize
	ids     *checkpointIDs
	calls   calls // of the handler
	use     *leaseUse
	layout  layout // in which the present run began
	// noteFailure reports a failed batch that is repeated with fewer events.
	noteFailure func(error)
}

// open returns a sink that stores its checkpoint under this name. holder is nil unless that is the name of the listener.
func (s *sinks) open(name string, store Store, holder *holder) (sink, error) {
	return s.newSink(sinkBase{sinks: s, name: name, store: store, holder: holder})
}

// forPatch returns a sink that calls h and has no checkpoint.
func (s *sinks) forPatch(h Handler) sink {
	return &handlerSink{sinkBase: sinkBase{sinks: s}, handle: h}
}

// sinkBase is what every sink needs. Its methods store the checkpoint in a Store.
type sinkBase struct {
	*sinks
	name   string
	store  Store
	holder *holder
}

func (k *sinkBase) begin(ctx context.Context, from eventstore.Checkpoint, start history.Point) error {
	if !from.IsEnd() {
		return nil
	}
	// The next run must begin at the same event, and not at a later end.
	return k.save(ctx, start)
}

func (*sinkBase) skipTo(ctx context.Context, after eventstore.Checkpoint, to history.Point, guard guard) (progress, error) {
	if guard != nil {
		if err := guard(ctx, after); err != nil {
			return progress{}, err
		}
	}
	return progress{point: to, events: 1}, nil
}

func (k *sinkBase) save(ctx context.Context, at history.Point) error {
	if err := k.ids.save(ctx, k.store, k.name, at); err != nil {
		return wrapStoreError(fmt.Errorf("save the checkpoint %v: %w", at.Checkpoint, err))
	}
	return nil
}

func (k *sinkBase) replace(ctx context.Context, change func(eventstore.Checkpoint) (history.Point, error)) error {
	at, err := k.store.Load(ctx, k.name)
	if err != nil && !errors.Is(err, ErrNoCheckpoint) {
		return err
	}
	next, err := change(at)
	if err != nil {
		return err
	}
	return k.save(ctx, next)
}

// call calls a handler without a transaction. e is its first event.
func (k *sinkBase) call(ctx context.Context, e *eventstore.ResolvedEvent, handler func() error) error {
	k.use.add(1)
	defer k.use.add(-1)
	if err := k.use.renewIfExpired(ctx, k.store, k.cfg.LeaseTTL); err != nil {
		return err
	}
	return k.calls.doFor(e, handler)
}

// handlerSink is the sink of New. It handles one event at a time, and its methods may be called concurrently.
type handlerSink struct {
	sinkBase
	handle Handler
}

func (s *handlerSink) batching() batching {
	return batching{maxEvents: 1, saveEvery: s.cfg.SaveEvery}
}

func (s *handlerSink) apply(
	ctx, _ context.Context, _ eventstore.Checkpoint, events []eventstore.ResolvedEvent,
) (progress, error) {
	err := s.call(ctx, &events[0], func() error { return s.handle(causation.HandlerContext(ctx, events[0]), events[0]) })
	if err != nil {
		return progress{}, err
	}
	return progress{point: history.After(&events[0]), events: 1, handled: 1}, nil
}
