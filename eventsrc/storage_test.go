package eventsrc_test

import (
	"math"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/storagetest"
)

func TestStorages(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, snapshots eventsrc.SnapshotStorage) {
		t.Run("events", func(t *testing.T) { storagetest.Run(t, func(*testing.T) eventsrc.Storage { return storage }) })
		t.Run("snapshots", func(t *testing.T) {
			storagetest.RunSnapshots(t, func(*testing.T) eventsrc.SnapshotStorage { return snapshots })
		})
	})
	t.Run("joined", func(t *testing.T) {
		storage := eventsrc.Join(eventsrc.Memory(), eventsrc.Memory())
		storagetest.Run(t, func(*testing.T) eventsrc.Storage { return storage })
	})
}

func TestKeysWithAnyCharacters(t *testing.T) {
	onEachStorage(t, func(t *testing.T, storage eventsrc.Storage, snapshots eventsrc.SnapshotStorage) {
		for _, key := range []string{"a-b", "-", " ", "a/b?c#d", "é€😀", "$x", "a.1", `"`, "%41", "A", "a", uuid.NewString()} {
			_, accounts := newAccounts(storage, accountConfig{Snapshots: snapshots, SnapshotEvery: 1})
			first, err := accounts.Update(t.Context(), key, store(Opened{key}))
			require.NoError(t, err, "%q", key)
			require.Equal(t, int64(0), first.Sequence, "%q", key)
			token, err := eventsrc.ParseToken(first.Token().String())
			require.NoError(t, err, "%q", key)
			require.Equal(t, "account-"+key, token.Stream)

			_, other := newAccounts(storage, accountConfig{Snapshots: snapshots})
			for _, options := range [][]eventsrc.GetOption{nil, {eventsrc.Stored()}, {eventsrc.Seen(token)}} {
				state, err := other.Get(t.Context(), key, options...)
				require.NoError(t, err, "%q", key)
				require.Equal(t, key, state.Value.Owner)
			}
		}
	})
}

func TestTheLargestCountReadsTheRestOfAStreamInMemory(t *testing.T) {
	page, err := storageWith(t, newEvents(3)).ReadPage(t.Context(), "account-7", 1, math.MaxInt)
	require.NoError(t, err)
	require.Len(t, page.Events, 2)
}
