package eventsrc_test

import (
	"math/big"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
)

// level has a string form for logs and JSON, but nobody has written UnmarshalText.
type level int

func (level) MarshalText() ([]byte, error) { return []byte("gold"), nil }

type (
	created  struct{ By string }
	modified struct{ By string }
)

// JSON would lose a part of the value, and nobody would notice it before a restart. After an epoch, that is too late.
func TestTypesThatJSONDoesNotStore(t *testing.T) {
	t.Run("a text that cannot be read back", rejects[struct{ Level level }])
	t.Run("two embedded fields with the same name", rejects[struct {
		created
		modified
	}])
	t.Run("a field that is not exported", rejects[struct{ age int }])
	t.Run("keys that are no text", rejects[map[float64]int])
	t.Run("a method that JSON does not call", rejects[map[string]big.Int])
}

func rejects[A any](t *testing.T) {
	require.Panics(t, func() {
		eventsrc.NewView(eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents), eventsrc.ViewConfig[AccountEvent, A]{
			Name: "a", Snapshots: eventsrc.MemorySnapshots(), Evolve: func(a A, _ accountEvent) A { return a },
		})
	}, "NewView")
	require.Panics(t, func() { eventsrc.NewValues[A](eventsrc.Memory(), "a") }, "NewValues")
}

// wallet has a field whose method MarshalJSON needs a pointer.
type wallet struct{ Balance big.Int }

func (w wallet) String() string { return w.Balance.String() }

func TestMethodsWithAPointerStoreTheValue(t *testing.T) {
	t.Run("snapshots and epochs", func(t *testing.T) {
		storage, snapshots := eventsrc.Memory(), eventsrc.MemorySnapshots()
		start := func() *eventsrc.View[AccountEvent, wallet] {
			return eventsrc.NewView(eventsrc.NewStream(storage, "account", accountEvents), eventsrc.ViewConfig[AccountEvent, wallet]{
				Snapshots: snapshots, SnapshotEvery: 1, Evolve: func(w wallet, _ accountEvent) (next wallet) {
					next.Balance.Add(&w.Balance, big.NewInt(1))
					return next
				},
			})
		}
		for i := range 3 {
			wallets := start()
			deposit(t, wallets, 1)
			requireEpoch(t, int64(i), wallets)
		}
		now, err := start().Get(t.Context(), "7")
		require.NoError(t, err)
		require.Equal(t, "3", now.Value.String())
	})
	t.Run("Values", func(t *testing.T) {
		storage := eventsrc.Memory()
		var w wallet
		w.Balance.SetInt64(5)
		_, err := eventsrc.NewValues[wallet](storage, "wallet").Save(t.Context(), "7", eventsrc.Put(w))
		require.NoError(t, err)
		now, err := eventsrc.NewValues[wallet](storage, "wallet").Get(t.Context(), "7")
		require.NoError(t, err)
		require.Equal(t, "5", now.Value.String())
	})
}
