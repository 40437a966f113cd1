package engine

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/tombstone"
)

func (r *replica) mustStore(t *testing.T, id string, count int) *Earlier {
	t.Helper()
	earlier, err := r.store(t.Context(), withID(id), count)
	require.NoError(t, err)
	return earlier
}

func TestIDsWithTheSameHashAreDifferentRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := newIDStorage()
		writer, reader := newReplica(storage, DefaultCacheBytes), newReplica(storage, DefaultCacheBytes)
		writer.Requests.hash = func(string) uint64 { return 7 }
		reader.Requests.hash = writer.Requests.hash

		require.Nil(t, writer.mustStore(t, "a", 2))
		require.Nil(t, writer.mustStore(t, "b", 3*PageSize))
		require.Nil(t, writer.mustStore(t, "c", 1))
		for _, r := range []*replica{writer, reader} {
			require.Equal(t, &Earlier{0, 1}, r.mustStore(t, "a", 1))
			require.Equal(t, &Earlier{2, 3*PageSize + 1}, r.mustStore(t, "b", 1))
		}
	})
}

func TestTheNextCallContinuesASearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const length = 40 * PageSize
		storage := newIDStorage()
		storage.fill("s", length, nil)
		r := newReplica(storage, 1)
		try := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 5*tripTime/2)
			defer cancel()
			_, err := r.store(ctx, withID("new"), 1)
			return err
		}

		err := try()
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, eventstore.MaybeApplied(err))
		require.ErrorContains(t, err, "give it a longer deadline, send the commands to a process that keeps running")
		require.Len(t, storage.events["s"], length)

		for calls := 2; try() != nil; calls++ {
			require.Less(t, calls, 5)
		}
		require.Len(t, storage.events["s"], length+1)
	})
}

func TestASearchReadsOnlySmallPagesAtTheSameTime(t *testing.T) {
	for size, atOnce := range map[int]int{10: pagesAtOnce, 100_000: 1} {
		synctest.Test(t, func(t *testing.T) {
			storage := newIDStorage()
			storage.fill("s", 20*PageSize, make([]byte, size))
			require.Equal(t, &Earlier{7000, 7000}, newReplica(storage, DefaultCacheBytes).mustStore(t, "old7000", 1))
			require.Equal(t, atOnce, storage.most)
		})
	}
}

func TestATombstoneEndsTheIDsBeforeIt(t *testing.T) {
	// The tombstone is in the only page, in the first of many, in one that is read ahead, and in the last.
	for _, c := range []struct{ before, after int }{{2, 0}, {2, 4 * PageSize}, {2 * PageSize, 3 * PageSize}, {4 * PageSize, 1}} {
		synctest.Test(t, func(t *testing.T) {
			storage := newIDStorage()
			warm := newReplica(storage, DefaultCacheBytes)
			require.Nil(t, warm.mustStore(t, "a", 1))
			require.Nil(t, warm.mustStore(t, "b", c.before))
			storage.push("s", eventstore.EventData{ID: uuid.New(), Type: tombstone.Type})
			storage.fill("s", c.after, nil)

			_, err := newReplica(storage, DefaultCacheBytes).store(t.Context(), Request[struct{}]{Stream: "s", ID: "c", Once: true}, 1)
			require.ErrorIs(t, err, ErrTruncated, "%+v", c)

			require.Nil(t, warm.mustStore(t, "a", 1), "%+v", c)
			cold := newReplica(storage, DefaultCacheBytes)
			require.Nil(t, cold.mustStore(t, "b", 1), "%+v", c)
			again := int64(c.before + c.after + 2)
			require.Equal(t, &Earlier{again, again}, cold.mustStore(t, "a", 1), "%+v", c)
		})
	}
}

func TestARetryTakesOneRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := newIDStorage()
		storage.fill("s", 10, nil)
		r := newReplica(storage, DefaultCacheBytes)
		require.Nil(t, r.mustStore(t, "last", 2))

		for _, request := range []Request[struct{}]{withID("last"), {Stream: "s", ID: "old3", Once: true}} {
			storage.reads = 0
			earlier, err := r.store(t.Context(), request, 1)
			require.NoError(t, err)
			require.NotNil(t, earlier)
			require.Equal(t, 1, storage.reads)
		}
	})
}
