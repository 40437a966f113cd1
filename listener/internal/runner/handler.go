package runner

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/causation"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// Handler is a program's handler, together with the way in which it gets events.
type Handler struct {
	newSink func(sinkBase) (sink, error)
}

// ForEvents returns the Handler of listener.New.
func ForEvents(h func(context.Context, eventstore.ResolvedEvent) error) Handler {
	return Handler{func(base sinkBase) (sink, error) { return &eventSink{sinkBase: base, handle: h}, nil }}
}

// ForBatches returns the Handler of listener.NewBatch.
func ForBatches(h func(context.Context, []eventstore.ResolvedEvent) error) Handler {
	return Handler{func(base sinkBase) (sink, error) { return &batchSink{sinkBase: base, handle: h}, nil }}
}

// ForTxEvents returns the Handler of listener.NewTx.
func ForTxEvents[T any](h func(context.Context, T, eventstore.ResolvedEvent) error) Handler {
	return forTx(func(ctx context.Context, tx T, events []eventstore.ResolvedEvent, calls *calls, isDue func() bool) (int, error) {
		for i, e := range events {
			if i > 0 && isDue() {
				return i, nil
			}
			err := calls.doFor(&e, func() error { return h(causation.HandlerContext(ctx, e), tx, e) })
			if err != nil {
				return i, err
			}
		}
		return len(events), nil
	})
}

// ForTxBatches returns the Handler of listener.NewTxBatch.
func ForTxBatches[T any](h func(context.Context, T, []eventstore.ResolvedEvent) error) Handler {
	return forTx(func(ctx context.Context, tx T, events []eventstore.ResolvedEvent, calls *calls, _ func() bool) (int, error) {
		batch := slices.Clone(events) // the checkpoint must not depend on whether h sorts it
		err := calls.doFor(&events[0], func() error { return h(ctx, tx, batch) })
		if err != nil {
			return 0, err
		}
		return len(events), nil
	})
}

func forTx[T any](work txWork[T]) Handler {
	return Handler{func(base sinkBase) (sink, error) {
		store, ok := base.store.(states.TxStore[T])
		if !ok {
			return nil, fmt.Errorf("lease type %T does not implement TxStore[%v]", base.store, reflect.TypeFor[T]())
		}
		return &txSink[T]{sinkBase: base, tx: store, work: work}, nil
	}}
}

// calls counts the calls of a handler, or those of a store.
type calls struct {
	active, ended atomic.Int64

	mu     sync.Mutex
	events map[eventinfo.Name]bool // of the active calls
}

// doFor is do for a call with an event, or with a batch that begins with it.
func (c *calls) doFor(e *eventstore.ResolvedEvent, handler func() error) error {
	name := eventinfo.Target(e)
	c.mu.Lock()
	if c.events == nil {
		c.events = make(map[eventinfo.Name]bool)
	}
	c.events[name] = true
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.events, name)
	}()
	return c.do(handler)
}

// anyEvent names the event of an active call, or returns "".
func (c *calls) anyEvent() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name := range c.events {
		return name.String()
	}
	return ""
}

// do calls a handler. If it returns ErrStoreUnavailable, the error is a store error, which is no failure of an event.
func (c *calls) do(handler func() error) error {
	c.begin()
	defer c.end()
	err := invoke.Handler(func() error {
		err := handler()
		_ = errors.Is(err, errkind.ErrStoreUnavailable) // the method Is of a wrapped nil pointer may panic only for this target
		return err
	})
	if errors.Is(err, errkind.ErrStoreUnavailable) {
		return errkind.StoreError(err)
	}
	return err
}

func (c *calls) begin() { c.active.Add(1) }

func (c *calls) end() {
	c.active.Add(-1)
	c.ended.Add(1)
}
