package atomicstore_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestARestoredStateKeepsThePointersOfItsDecoder(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	cfg := atomicstore.FoldedConfig[money, money]{Config: tills, Fold: addMoney, Snapshots: "saved", SnapshotEvery: 1}
	for n := range 3 {
		store, err := atomicstore.NewFolded(client, cfg)
		require.NoError(t, err)
		r, err := store.StoreIfValid(t.Context(), "7", euros(1), func(_ context.Context, total money) error {
			requireAndSpoil(t, n, total)
			return nil
		})
		require.NoError(t, err)
		requireAndSpoil(t, n+1, r.State)
	}
}

func TestARequestWhoseEventMakesAClosureStoresNothing(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	store, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[money, report]{Config: tills, Fold: lastReport})
	require.NoError(t, err)
	_, err = store.StoreIfValid(t.Context(), "7", euros(1), func(context.Context, report) error { return nil })
	require.ErrorIs(t, err, eventstore.ErrArgument)

	_, err = client.ReadEvent(t.Context(), "till-7", eventstore.End)
	require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
}
