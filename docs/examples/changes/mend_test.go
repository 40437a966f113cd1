package changes_test

import (
	"context"
	"iter"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
)

// This file replaces one event before it reaches the registry. Wrap each handler, and call mendedOn in place of
// eventsrc.On. A reader that you forget still stops with the error.

// brokenID tells the event from event 1 of order-7 on other servers, such as those of staging and tests.
var brokenID = uuid.MustParse("5f0c2a9e-7b1d-4c63-9a48-e2d6b3f1c705")

// mend keeps the ID and the metadata, on which Once depends.
func mend(e eventstore.ResolvedEvent) eventstore.ResolvedEvent {
	if e.Event != nil && e.Event.Stream == "order-7" && e.Event.Number == 1 && e.Event.ID == brokenID {
		fixed := *e.Event
		fixed.Type = "paid"
		fixed.Data = []byte(`{"Cents":250}`)
		e.Event = &fixed
	}
	return e
}

// mendAll returns a mended copy of a page, or of the events of a batch handler.
func mendAll(events []eventstore.ResolvedEvent) []eventstore.ResolvedEvent {
	mended := slices.Clone(events)
	for i, e := range mended {
		mended[i] = mend(e)
	}
	return mended
}

func mendHandler(h listener.Handler) listener.Handler {
	return func(ctx context.Context, e eventstore.ResolvedEvent) error { return h(ctx, mend(e)) }
}

func mendTxHandler[T any](h listener.TxHandler[T]) listener.TxHandler[T] {
	return func(ctx context.Context, tx T, e eventstore.ResolvedEvent) error { return h(ctx, tx, mend(e)) }
}

// mendedOn replaces eventsrc.On in all calls of NewStream and Transact.
func mendedOn(client *eventstore.Client) eventsrc.Storage { return mendedStorage{client} }

// mendedStorage holds only the client, because Transact requires its storage to be equal to that of each stream.
type mendedStorage struct{ client *eventstore.Client }

func (m mendedStorage) plain() eventsrc.MultiAppender {
	return eventsrc.On(m.client).(eventsrc.MultiAppender)
}

func (m mendedStorage) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	page, err := m.plain().ReadPage(ctx, stream, from, count)
	page.Events = mendAll(page.Events)
	return page, err
}

func (m mendedStorage) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for e, err := range m.plain().Follow(ctx, stream, from) {
			if !yield(mend(e), err) {
				return
			}
		}
	}
}

func (m mendedStorage) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	return m.plain().Append(ctx, stream, expected, events)
}

func (m mendedStorage) AppendStreams(ctx context.Context, appends []eventstore.StreamAppend) ([]eventstore.WriteResult, error) {
	return m.plain().AppendStreams(ctx, appends)
}

func (m mendedStorage) TruncateBefore(ctx context.Context, stream string, number int64) error {
	return m.plain().TruncateBefore(ctx, stream, number)
}
