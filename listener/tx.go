package listener

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/causation"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// TxHandler handles one event in a transaction of the store, which it must not commit or roll back. What it writes in
// the transaction takes effect exactly once. Other side effects, such as sending an email, can be repeated: if the
// handler fails or panics for this event or a later one in the same transaction, the transaction is rolled back and the
// handler is called again according to [Config.OnFailure].
type TxHandler[T any] func(ctx context.Context, tx T, e eventstore.ResolvedEvent) error

// TxStore is a [Store] that keeps checkpoints in the same database as the read model, so that one transaction can
// update both. T is the type of the transaction.
type TxStore[T any] interface {
	Store
	// InTx begins a transaction, reads and locks the named checkpoint, and calls do with it, or with the zero
	// Checkpoint if there is none. The lock must block other processes that use the same name. InTx then stores the
	// checkpoint that do returns and commits. If do returns an error or panics, InTx rolls back and returns an error or
	// panics too. It may call do again after a rollback that the store itself caused.
	//
	// If InTx fails although do succeeded or was never called, the listener treats that as a failure of the store: it
	// retries with backoff, and [Config.OnFailure] does not apply. An error that matches [ErrCommitRefused] counts as a
	// failure of the handler instead, because the database rejected what the handler wrote. Conversely, if do fails
	// because of the database, for example after a lost connection, InTx must return an error that matches
	// [ErrStoreUnavailable], which counts as a failure of the store.
	//
	// See [CheckpointID] for what a store should keep besides the checkpoint.
	InTx(ctx context.Context, name string, do func(tx T, at eventstore.Checkpoint) (eventstore.Checkpoint, error)) error
}

// NewTx returns a listener whose handler runs in the transaction that also saves the checkpoint. What the handler
// writes takes effect exactly once per event, even after a crash or when several processes run listeners with the same
// name. Config.Store must be nil.
//
// Up to [Config.SaveEvery] events that are already in memory share a transaction, and no transaction stays open while
// the listener waits for the network. If the handler fails, the events of that transaction are retried in separate
// transactions. If the store fails, the listener retries the transaction indefinitely.
//
// When Run is stopped, an open transaction is committed after the current event. To allow for that, the handler's
// context is canceled 5 s after that of Run, or immediately if the lease is lost.
//
// Every transaction rereads the checkpoint. The listener skips events that another process has already handled, and
// continues from the new checkpoint if it was moved back or removed.
func NewTx[T any](c *eventstore.Client, cfg Config, s TxStore[T], h TxHandler[T]) (*Listener, error) {
	switch {
	case cfg.Store != nil:
		return nil, cfg.invalid("Store must be nil: NewTx saves checkpoints in its own store")
	case s == nil:
		return nil, cfg.invalid("the store is nil")
	case h == nil:
		return nil, cfg.invalid("the handler is nil")
	case cfg.Parallel > 1:
		return nil, cfg.invalid("Parallel must not be set: only New supports it")
	}
	cfg.Store = s
	return makeListener(c, cfg, func(base sinkBase) (sink, error) {
		tx, ok := base.store.(TxStore[T])
		if !ok {
			return nil, fmt.Errorf("lease type %T does not implement TxStore[%v]", base.store, reflect.TypeFor[T]())
		}
		return &txSink[T]{name: base.name, store: tx, ids: base.ids, calls: base.calls, handle: h}, nil
	})
}

// errCheckpointMoved ends followOnce when another process has moved the checkpoint back. The listener then continues
// from there.
var errCheckpointMoved = errors.New("another process has moved the checkpoint")

// txSink is the sink of NewTx. It handles events and stores the checkpoint in one transaction.
type txSink[T any] struct {
	name   string
	store  TxStore[T]
	ids    *checkpointIDs
	calls  *calls
	handle TxHandler[T]
}

// begin stores the checkpoint where the first run begins, unless that is the start of the stream. A transaction that
// finds no checkpoint gets the zero Checkpoint, which is Start. If Config.From is Start, the listener can continue
// from there. With any other From, it would look like a checkpoint that was moved back. With End, the next run and
// other processes must begin at the same event, and not at a later end.
//
// The end of an empty stream is At(0), because that is the same event as Start but not the zero Checkpoint. So a
// process that found no checkpoint in the store, and has subscribed at a later end, can see here that another process
// was first.
func (s *txSink[T]) begin(ctx context.Context, from eventstore.Checkpoint, start history.Point) error {
	if from.IsStart() {
		return nil
	}
	if start.Checkpoint.IsStart() {
		start.Checkpoint = eventstore.At(0)
	}
	var taken error
	err := s.change(ctx, func(_ T, at eventstore.Checkpoint) (history.Point, error) {
		if taken = nil; !at.IsStart() {
			taken = fmt.Errorf("%w: it is %q now", errCheckpointMoved, at)
			return history.Point{Checkpoint: at}, taken
		}
		return start, nil
	})
	switch {
	case taken != nil:
		return taken
	case err != nil:
		return wrapStoreError(fmt.Errorf("save the checkpoint %v: %w", start.Checkpoint, err))
	}
	return nil
}

// change is TxStore.InTx for a checkpoint with an id.
func (s *txSink[T]) change(ctx context.Context, do func(tx T, at eventstore.Checkpoint) (history.Point, error)) error {
	var call storeCall
	isMoved := false
	err := s.store.InTx(call.in(ctx), s.name, func(tx T, at eventstore.Checkpoint) (_ eventstore.Checkpoint, err error) {
		call.saving, err = do(tx, at)
		isMoved = err == nil && call.saving.Checkpoint != at
		return call.saving.Checkpoint, err
	})
	if isMoved {
		s.ids.noteSave(ctx, s.name, &call, err)
	}
	return err
}

func (*txSink[T]) batching(cfg *Config) batching { return batching{maxEvents: cfg.SaveEvery} }

func (s *txSink[T]) apply(
	ctx, deliveryCtx context.Context, expected eventstore.Checkpoint, events []eventstore.ResolvedEvent,
) (progress, int, error) {
	return s.inTx(ctx, func(ctx context.Context, tx T, at eventstore.Checkpoint) (progress, int, error) {
		return s.handleInTx(ctx, deliveryCtx, tx, at, expected, events)
	})
}

func (s *txSink[T]) skipTo(ctx context.Context, expected eventstore.Checkpoint, to history.Point) (progress, error) {
	p, _, err := s.inTx(ctx, func(_ context.Context, _ T, at eventstore.Checkpoint) (progress, int, error) {
		p := progress{point: history.Point{Checkpoint: at}, saved: true}
		err := checkNotMovedBack(at, expected)
		if err == nil && ordering.Before(at, to.Checkpoint) { // otherwise another process was first
			p.point = to
		}
		return p, -1, err
	})
	return p, err
}

// inTx calls do in a transaction with its checkpoint, and stores the checkpoint that do returns.
func (s *txSink[T]) inTx(
	ctx context.Context, do func(ctx context.Context, tx T, at eventstore.Checkpoint) (p progress, failed int, err error),
) (progress, int, error) {
	// When ctx ends, the transaction has handled events that would otherwise be handled again. The current event and
	// the commit need time, and drivers roll back when the context of a statement ends.
	longer, cancel := withGrace(ctx, lastSave)
	defer cancel()
	var p progress
	failed, cause := -1, error(nil)
	err := s.change(longer, func(tx T, at eventstore.Checkpoint) (history.Point, error) {
		p, failed, cause = do(longer, tx, at)
		return p.point, cause
	})
	switch {
	case cause != nil && errors.Is(err, ErrStoreUnavailable) && !isStoreError(cause):
		return progress{}, -1, storeError{cause}
	case cause != nil:
		return progress{}, failed, cause // instead of the error that the store has made of it
	case errors.Is(err, ErrCommitRefused):
		return progress{}, -1, fmt.Errorf("transaction: %w", err)
	case err != nil:
		return progress{}, -1, wrapStoreError(fmt.Errorf("transaction: %w", err))
	case !p.saved:
		return progress{}, -1, errors.New("transaction: InTx returned nil without calling its callback")
	}
	return p, 0, nil
}

// checkNotMovedBack returns errCheckpointMoved if the checkpoint in the store is before the expected one.
func checkNotMovedBack(at, expected eventstore.Checkpoint) error {
	c, err := at.Compare(expected)
	if err == nil && c < 0 {
		err = fmt.Errorf("%w back from %q to %q", errCheckpointMoved, expected, at)
	}
	return err
}

// handleInTx handles the events that are after the checkpoint of the transaction.
func (s *txSink[T]) handleInTx(
	ctx, deliveryCtx context.Context, tx T, at, expected eventstore.Checkpoint, events []eventstore.ResolvedEvent,
) (p progress, failed int, err error) {
	p = progress{point: history.Point{Checkpoint: at}, saved: true}
	if err := checkNotMovedBack(at, expected); err != nil {
		return p, -1, err
	}
	for i, e := range events {
		c, err := e.Checkpoint().Compare(at)
		if err != nil {
			return p, -1, err
		}
		if c <= 0 {
			continue // another process has already handled it
		}
		if err := s.calls.do(func() error { return s.handle(causation.HandlerContext(ctx, e), tx, e) }); err != nil {
			return p, i, err
		}
		p.point = history.After(&e)
		p.handled++
		if deliveryCtx.Err() != nil {
			break
		}
	}
	return p, 0, nil //nolint:nilerr // the end of deliveryCtx is not a failure
}

// save does nothing, because apply has stored the checkpoint.
func (*txSink[T]) save(context.Context, history.Point) error { return nil }

// withGrace returns a context that ends d after ctx, or with ctx if the reason is that the lease is lost.
func withGrace(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if errors.Is(context.Cause(ctx), errNoLease) || pause.For(longer, d) == nil {
			cancel(context.Cause(ctx))
		}
	})
	return longer, func() { stop(); cancel(context.Canceled) }
}
