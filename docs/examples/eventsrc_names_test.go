package examples_test

import (
	"context"
	"errors"
	"iter"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

// The claims of reference/eventsrc.md, "Stream names that do not fit".

func TestAHyphenOfACategoryMovesIntoTheKey(t *testing.T) {
	ctx := t.Context()
	client := eventstoretest.Run(t).Client(t)
	cartEvents := accountEvents
	require.Panics(t, func() { eventsrc.NewStream(eventsrc.On(client), "shopping-cart", cartEvents) })
	_, err := atomicstore.New(client, atomicstore.Config[AccountEvent]{Category: "shopping-cart", Events: cartEvents})
	require.Error(t, err)
	for _, name := range []string{"shopping-cart-7", "shopping-list-7"} {
		_, err = client.Append(ctx, name, eventstore.NoStream, cartEvents.Encode(Deposited{Cents: 5}))
		require.NoError(t, err)
	}
	cfg := eventsrc.ViewConfig[AccountEvent, Account]{Evolve: sumDeposits}

	stream := eventsrc.NewStream(eventsrc.On(client), "shopping", cartEvents)
	carts := eventsrc.NewView(stream, cfg)
	cart, err := carts.Get(ctx, "cart-7") // reads shopping-cart-7
	require.NoError(t, err)
	require.EqualValues(t, 5, cart.Value.Cents)

	var keys []string
	for e, err := range client.ReadAll(ctx, eventstore.Start, eventstore.StreamPrefix("shopping-cart-")) {
		require.NoError(t, err)
		keys = append(keys, e.StreamKey())
	}
	require.Equal(t, []string{"cart-7"}, keys)
}

// renamedStorage keeps the key 7 of the category "cart" in the stream Cart_7. Use it for that category only.
type renamedStorage struct{ storage eventsrc.Storage }

func (renamedStorage) name(stream string) string {
	return "Cart_" + strings.TrimPrefix(stream, "cart-")
}

func (r renamedStorage) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	return r.storage.Append(ctx, r.name(stream), expected, events)
}

func (r renamedStorage) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	return r.storage.ReadPage(ctx, r.name(stream), from, count)
}

func (r renamedStorage) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return r.storage.Follow(ctx, r.name(stream), from)
}

func (r renamedStorage) TruncateBefore(ctx context.Context, stream string, number int64) error {
	return r.storage.TruncateBefore(ctx, r.name(stream), number)
}

func TestAStorageTranslatesOtherStreamNames(t *testing.T) {
	ctx := t.Context()
	client := eventstoretest.Run(t).Client(t)
	_, err := client.Append(ctx, "Cart_7", eventstore.NoStream, accountEvents.Encode(Deposited{Cents: 5}))
	require.NoError(t, err)
	storage := renamedStorage{eventsrc.On(client)}
	newCarts := func() *eventsrc.View[AccountEvent, Account] {
		stream := eventsrc.NewStream(storage, "cart", accountEvents)
		return eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: sumDeposits})
	}
	deposit := func(Account) ([]AccountEvent, error) { return []AccountEvent{Deposited{Cents: 1}}, nil }
	for range 2 {
		after, err := newCarts().Update(ctx, "7", deposit, eventsrc.Once("gift/1"))
		require.NoError(t, err)
		require.EqualValues(t, 6, after.Value.Cents)
		require.Equal(t, eventsrc.Token{Stream: "cart-7", Sequence: 1}, after.Token())
	}
	var stored []AccountEvent
	for e, err := range typed.Events(accountEvents, client.ReadStream(ctx, "Cart_7", eventstore.Start)) {
		require.NoError(t, err)
		stored = append(stored, e.Value)
	}
	require.Equal(t, []AccountEvent{Deposited{Cents: 5}, Deposited{Cents: 1}}, stored)

	l, err := listener.New(client, listener.Config{Name: "carts", Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("Cart_")},
		typed.Handler(accountEvents, func(context.Context, typed.Event[AccountEvent]) error { return nil }))
	require.NoError(t, err)
	running, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { _ = l.Run(running) })
	defer wg.Wait()
	defer stop()
	require.ErrorIs(t, eventsrc.WaitFor(ctx, l, eventsrc.Token{Stream: "cart-7", Sequence: 1}), listener.ErrNotFollowed)
	require.NoError(t, eventsrc.WaitFor(ctx, l, eventsrc.Token{Stream: "Cart_7", Sequence: 1}))

	_, err = eventsrc.Transact(ctx, storage, func(*eventsrc.Tx) error { return nil })
	require.ErrorIs(t, err, errors.ErrUnsupported)
}
