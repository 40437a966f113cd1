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

// TxHandler handles one event in a transaction of the store. It must neither commit the transaction nor roll it back.
// What it writes in the transaction is stored exactly once. Other effects, such as an e-mail, can happen more than
// once: when the handler fails or panics, or fails for a later event of the same transaction, the transaction is
// rolled back and the handler is called again, as Config.OnFailure says.
type TxHandler[T any] func(ctx context.Context, tx T, e eventstore.ResolvedEvent) error

// TxStore stores checkpoints in the same database as the results of a handler, so that one transaction changes both.
// T is the type of the transaction.
type TxStore[T any] interface {
	Store
	// InTx begins a transaction, reads and locks the checkpoint in it, and calls do with the checkpoint, or with the
	// zero Checkpoint if there is none. The lock makes a second process with the same name wait. InTx stores the
	// checkpoint that do returns, commits the transaction and returns nil. If do returns an error or panics, InTx
	// rolls the transaction back, and returns an error or panics too. It may call do again after a rollback that the
	// store has caused.
	//
	// An error of InTx after do has returned nil, or without a call of do, is a failure of the store. The listener then
	// waits and tries again, and Config.OnFailure does not apply. If the error matches ErrCommitRefused, it counts as a
	// failure of the handler instead: the database does not accept what the handler has written. If do returns an error
	// because the database has failed, such as after a lost connection, the error of InTx matches ErrStoreUnavailable.
	// It then counts as a failure of the store.
	//
	// See CheckpointID for what a store can keep besides the checkpoint.
	InTx(ctx context.Context, name string, do func(tx T, at eventstore.Checkpoint) (eventstore.Checkpoint, error)) error
}

// NewTx makes a listener whose handler writes in the transaction that also stores the checkpoint. What it writes is
// stored exactly once for each event, also after a crash, and also when several processes run listeners with the same
// name. Config.Store must be nil.
//
// Events that are already in memory share a transaction, up to Config.SaveEvery of them. No transaction is open while
// the listener waits for the network. When the handler fails, the events of its transaction are handled again in one
// transaction each. When the store fails, the listener waits and repeats the transaction, however long that takes.
//
// When Run ends, a transaction that has begun is committed after the current event. So the context of the handler ends
// 5 s later than that of Run, or at once if the lease is lost.
//
// Each transaction reads the checkpoint again. If another process has already handled some of the events, the
// listener skips them. If somebody has moved the checkpoint back or removed it, the listener continues from there.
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
	l, err := makeListener(c, cfg)
	if err != nil {
		return nil, err
	}
	l.makeSink = func(name string, s Store) (sink, error) {
		tx, ok := s.(TxStore[T])
		if !ok {
			return nil, fmt.Errorf("lease type %T does not implement TxStore[%v]", s, reflect.TypeFor[T]())
		}
		return &txSink[T]{l: l, name: name, store: tx, handle: h}, nil
	}
	return l, nil
}

// errCheckpointMoved ends followOnce when another process has moved the checkpoint back. The listener then continues
// from there.
var errCheckpointMoved = errors.New("another process has moved the checkpoint")

// txSink is the sink of NewTx. It handles events and stores the checkpoint in one transaction.
type txSink[T any] struct {
	l      *Listener
	name   string
	store  TxStore[T]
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
		s.l.noteSave(ctx, s.name, &call, err)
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
		return progress{}, -1, errors.New("transaction: InTx returned nil without a call of its function")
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
		if err := s.l.calls.do(func() error { return s.handle(causation.HandlerContext(ctx, e), tx, e) }); err != nil {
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
