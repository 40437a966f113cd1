package atomicstore_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

type currency struct{ code string }

var euro = &currency{"EUR"}

// money is decoded with the currency from a table.
type money struct {
	currency *currency
	cents    *big.Int
}

func euros(cents int) money { return money{euro, big.NewInt(int64(cents))} }

func (m money) MarshalJSON() ([]byte, error) { return json.Marshal(m.cents) }

func (m *money) UnmarshalJSON(data []byte) error {
	m.currency = euro
	return json.Unmarshal(data, &m.cents)
}

var tills = atomicstore.Config[money]{Category: "till", Events: typed.NewRegistry[money](typed.JSON[money]("sold"))}

// addMoney keeps the first event, and changes it in place afterwards.
func addMoney(total money, e typed.Event[money]) money {
	if total.currency != e.Value.currency {
		return e.Value
	}
	total.cents.Add(total.cents, e.Value.cents)
	return total
}

// requireAndSpoil checks an amount, and then changes it in place.
func requireAndSpoil(t *testing.T, cents int, m money) {
	t.Helper()
	if cents > 0 {
		require.Equal(t, euros(cents), m)
		require.Same(t, euro, m.currency)
		m.cents.SetInt64(-1)
	}
}

func TestEveryCallGetsEventsOfItsOwn(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	spoil := func(first, last int, events []typed.Event[money]) {
		require.Len(t, events, last-first+1)
		for i, e := range events {
			requireAndSpoil(t, first+i, e.Value)
		}
		slices.Reverse(events)
	}

	for _, amounts := range [][]int{{1, 2, 3, 2}, {4, 1, 5}} { // an amount that comes again is a repeat
		store, err := atomicstore.New(client, tills)
		require.NoError(t, err)
		for _, n := range amounts {
			r, err := store.StoreIfValid(t.Context(), "7", euros(n), func(_ context.Context, past []typed.Event[money]) error {
				spoil(1, n-1, past)
				return nil
			}, atomicstore.RequestID(euros(n).cents.String()))
			require.NoError(t, err)
			spoil(1, n, r.Events)
			spoil(n, n, r.Stored)

			all, err := store.Events(t.Context(), "7")
			require.NoError(t, err)
			spoil(1, len(all), all)
		}
	}
}

func TestEveryCallGetsAStateOfItsOwn(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	stored := 0
	for _, requests := range [][]int{{1, 2, 3, 2}, {4, 1, 5}} {
		store, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[money, money]{Config: tills, Fold: addMoney})
		require.NoError(t, err)
		for _, n := range requests {
			r, err := store.StoreIfValid(t.Context(), "7", euros(1), func(_ context.Context, total money) error {
				requireAndSpoil(t, n-1, total)
				return nil
			}, atomicstore.RequestID(euros(n).cents.String()))
			require.NoError(t, err)
			requireAndSpoil(t, 1, r.Stored[0].Value)
			requireAndSpoil(t, n, r.State)

			stored = max(stored, n)
			total, err := store.State(t.Context(), "7")
			require.NoError(t, err)
			requireAndSpoil(t, stored, total)
		}
	}
}

type report func() money

func lastReport(_ report, e typed.Event[money]) report { return func() money { return e.Value } }

func TestAClosureThatFoldHasMadeIsRefused(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	accept := func(context.Context, report) error { return nil }
	cfg := atomicstore.FoldedConfig[money, report]{Config: tills, Fold: lastReport}
	copying, err := atomicstore.NewFolded(client, cfg)
	require.NoError(t, err)

	cfg.Immutable = true
	immutable, err := atomicstore.NewFolded(client, cfg)
	require.NoError(t, err)
	r, err := immutable.StoreIfValid(t.Context(), "7", euros(1), accept)
	require.NoError(t, err)
	require.Equal(t, euros(1), r.State())

	_, err = copying.State(t.Context(), "7")
	require.ErrorIs(t, err, eventstore.ErrArgument)
	_, err = copying.StoreIfValid(t.Context(), "7", euros(1), accept)
	require.ErrorIs(t, err, eventstore.ErrArgument)

	cfg.Clone = func(r report) report { return r }
	_, err = atomicstore.NewFolded(client, cfg)
	require.ErrorContains(t, err, "Clone and Immutable are both set")
}

func TestExpensiveCopiesAreLoggedOnce(t *testing.T) {
	var log strings.Builder
	logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithLogger(logger))
	list, err := atomicstore.New(client, tills)
	require.NoError(t, err)
	folded, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[money, []int]{
		Config: tills,
		Fold:   func(all []int, _ typed.Event[money]) []int { return append(all, make([]int, 40)...) },
	})
	require.NoError(t, err)

	for _, c := range []struct{ more, warnings int }{{100, 0}, {4000, 2}, {1, 2}} {
		sales := slices.Repeat([]money{euros(1)}, c.more)
		_, err = list.StoreAllIfValid(t.Context(), "7", sales, func(context.Context, []typed.Event[money]) error { return nil })
		require.NoError(t, err)
		_, err = folded.State(t.Context(), "7")
		require.NoError(t, err)
		require.Equal(t, c.warnings, strings.Count(log.String(), "Immutable"), c)
	}
}
