// Package handler calls a program's handler. Every call passes Caller.Call, whether it comes from a listener that runs,
// a patch, a replay, a repair or package listenertest.
package handler

import (
	"context"
	"fmt"
	"reflect"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// Handler is a program's handler, without the type of its transactions. It has either one or many.
type Handler struct {
	one  func(ctx context.Context, tx any, e eventstore.ResolvedEvent) error
	many func(ctx context.Context, tx any, batch []eventstore.ResolvedEvent) error

	// TxStore returns the transactions of a store or its lease. It is nil if the handler takes none.
	TxStore func(settings.Store) (states.TxStore[any], error)
}

// ForEvents returns the Handler of listener.New.
func ForEvents(h func(context.Context, eventstore.ResolvedEvent) error) Handler {
	return Handler{one: func(ctx context.Context, _ any, e eventstore.ResolvedEvent) error { return h(ctx, e) }}
}

// ForBatches returns the Handler of listener.NewBatch.
func ForBatches(h func(context.Context, []eventstore.ResolvedEvent) error) Handler {
	return Handler{many: func(ctx context.Context, _ any, batch []eventstore.ResolvedEvent) error { return h(ctx, batch) }}
}

// ForTxEvents returns the Handler of listener.NewTx.
func ForTxEvents[T any](h func(context.Context, T, eventstore.ResolvedEvent) error) Handler {
	return Handler{one: untyped(h), TxStore: txStoreOf[T]}
}

// ForTxBatches returns the Handler of listener.NewTxBatch.
func ForTxBatches[T any](h func(context.Context, T, []eventstore.ResolvedEvent) error) Handler {
	return Handler{many: untyped(h), TxStore: txStoreOf[T]}
}

// TakesBatches reports whether one call of the handler gets several events.
func (h *Handler) TakesBatches() bool { return h.many != nil }

func untyped[T, E any](h func(context.Context, T, E) error) func(context.Context, any, E) error {
	return func(ctx context.Context, tx any, events E) error {
		typed, _ := tx.(T) // this fails only if T is an interface and the store has passed nil
		return h(ctx, typed, events)
	}
}

func txStoreOf[T any](store settings.Store) (states.TxStore[any], error) {
	typed, ok := store.(states.TxStore[T])
	if !ok {
		return nil, fmt.Errorf("lease type %T does not implement TxStore[%v]", store, reflect.TypeFor[T]())
	}
	return untypedStore[T]{typed}, nil
}

type untypedStore[T any] struct{ states.TxStore[T] }

func (s untypedStore[T]) InTx(
	ctx context.Context, name string, do func(any, eventstore.Checkpoint) (eventstore.Checkpoint, error),
) error {
	return s.TxStore.InTx(ctx, name, func(tx T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) { return do(tx, at) })
}
