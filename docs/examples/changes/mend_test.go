package changes_test

import (
	"context"
	"iter"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
)

// This file replaces an event by its stream and number, before it reaches the registry. Wrap the storage and each
// handler. A reader that you forget still stops with the error.

// mend keeps the ID and the metadata, on which Once depends.
func mend(e eventstore.ResolvedEvent) eventstore.ResolvedEvent {
	if e.Event != nil && e.Event.Stream == "order-7" && e.Event.Number == 1 {
		fixed := *e.Event
		fixed.Type = "paid"
		fixed.Data = []byte(`{"Cents":250}`)
		e.Event = &fixed
	}
	return e
}

func mendHandler(h listener.Handler) listener.Handler {
	return func(ctx context.Context, e eventstore.ResolvedEvent) error { return h(ctx, mend(e)) }
}

func mendTxHandler[T any](h listener.TxHandler[T]) listener.TxHandler[T] {
	return func(ctx context.Context, tx T, e eventstore.ResolvedEvent) error { return h(ctx, tx, mend(e)) }
}

// mendedStorage wraps eventsrc.On(client).(eventsrc.MultiAppender). With only a Storage, Transact would refuse it.
type mendedStorage struct{ eventsrc.MultiAppender }

func (m mendedStorage) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	page, err := m.MultiAppender.ReadPage(ctx, stream, from, count)
	page.Events = slices.Clone(page.Events)
	for i, e := range page.Events {
		page.Events[i] = mend(e)
	}
	return page, err
}

func (m mendedStorage) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for e, err := range m.MultiAppender.Follow(ctx, stream, from) {
			if !yield(mend(e), err) {
				return
			}
		}
	}
}
