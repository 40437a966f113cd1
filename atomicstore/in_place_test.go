package atomicstore_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/typed"
)

type itemCounts map[string]int

func countInPlace(counts itemCounts, e typed.Event[string]) itemCounts {
	if counts == nil {
		counts = itemCounts{}
	}
	counts[e.Value]++
	return counts
}

func TestAFoldInPlaceIsExact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log locked.Text
		handler := slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithLogger(slog.New(handler)))
		newProcess := func() *atomicstore.FoldedStore[string, itemCounts] {
			store, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[string, itemCounts]{
				Config: atomicstore.Config[string]{Category: "cart", Events: typed.NewRegistry[string](typed.JSON[string]("added"))},
				Fold:   countInPlace, Snapshots: "carts", SnapshotEvery: 4,
			})
			require.NoError(t, err)
			return store
		}
		var mu sync.Mutex
		var results []atomicstore.FoldedResult[string, itemCounts]
		addPen := func(store *atomicstore.FoldedStore[string, itemCounts], request int) {
			result, err := store.StoreIfValid(t.Context(), "7", "pen", func(context.Context, itemCounts) error {
				time.Sleep(time.Microsecond) // so that other callers queue up
				return nil
			}, atomicstore.RequestID(fmt.Sprint(request)))
			mu.Lock()
			defer mu.Unlock()
			if assert.NoError(t, err) {
				results = append(results, result)
			}
		}

		writer, reader := newProcess(), newProcess()
		addPen(writer, 0)
		_, err := reader.State(t.Context(), "7")
		require.NoError(t, err)
		for request := range 10 {
			addPen(writer, 1+request)
		}
		var callers sync.WaitGroup
		for request := range 30 { // the first ones are repeats
			callers.Go(func() { addPen(writer, request) })
		}
		callers.Wait()
		for _, result := range results {
			require.EqualValues(t, result.Stored[0].Event.Number+1, result.State["pen"])
		}
		for range 2 {
			state, err := reader.State(t.Context(), "7")
			require.NoError(t, err)
			require.Equal(t, itemCounts{"pen": 30}, state)
		}
		require.Equal(t, []string{"7"}, reader.Scopes())
		require.Empty(t, log.String())

		last, err := client.LastEvent(t.Context(), "carts-7")
		require.NoError(t, err)
		var snapshot struct {
			Event int
			State itemCounts
		}
		require.NoError(t, last.Event.Decode(&snapshot))
		require.Greater(t, snapshot.Event, 10, "the callers of one round save theirs in any order")
		require.Equal(t, itemCounts{"pen": snapshot.Event + 1}, snapshot.State)
	})
}

// The check misses this Fold, because a new event gets a clipped slice, which Insert copies. A later run of events does move elements.
func TestAnInsertIntoASliceLeavesTheStateOfARepeatAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		var stores [2]*atomicstore.FoldedStore[int, []int]
		for i := range stores {
			var err error
			stores[i], err = atomicstore.NewFolded(client, atomicstore.FoldedConfig[int, []int]{
				Config: atomicstore.Config[int]{Category: "auction", Events: typed.NewRegistry[int](typed.JSON[int]("bid"))},
				Fold:   func(bids []int, e typed.Event[int]) []int { return slices.Insert(bids, 0, e.Value) },
			})
			require.NoError(t, err)
		}
		bid := func(process, n int) []int {
			accept := func(context.Context, []int) error { return nil }
			result, err := stores[process].StoreIfValid(t.Context(), "7", n, accept, atomicstore.RequestID(fmt.Sprint(n)))
			require.NoError(t, err)
			return result.State
		}
		var first [][]int
		for n := range 1020 {
			first = append(first, slices.Clone(bid(n/600, n)))
		}
		for n := 110; n < len(first); n += 100 {
			require.Equal(t, first[n], bid(0, n))
		}
	})
}
