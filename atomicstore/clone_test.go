package atomicstore_test

import (
	"context"
	"fmt"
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
	"github.com/goeventstore/eventstore/typed"
)

type listConfig = atomicstore.FoldedConfig[string, []string]

var cartConfig = atomicstore.Config[string]{Category: "cart", Events: typed.NewRegistry[string](typed.JSON[string]("added"))}

func appendItem(list []string, e typed.Event[string]) []string { return append(list, e.Value) }

// Two replicas write and read one scope. At the end, each result must still be the state of its events.
func TestEveryStateStaysAsItWasReturned(t *testing.T) {
	for name, cfg := range map[string]listConfig{
		"append": {Fold: appendItem},
		"Clone": {Clone: slices.Clone[[]string], Fold: func(list []string, e typed.Event[string]) []string {
			slices.Reverse(list)
			return append(list, e.Value)
		}},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { requireStableStates(t, cfg) }) })
	}
}

func requireStableStates(t *testing.T, cfg listConfig) {
	const writers, rounds = 4, 8
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	cfg.Config = cartConfig
	cfg.Snapshots = "carts"
	cfg.SnapshotEvery = 5
	var replicas [3]*atomicstore.FoldedStore[string, []string] // the last one starts from a snapshot
	for i := range replicas {
		store, err := atomicstore.NewFolded(client, cfg)
		require.NoError(t, err)
		replicas[i] = store
	}
	var mu sync.Mutex
	results := map[int][][]string{} // by their number of events
	keep := func(state []string, err error) {
		mu.Lock()
		defer mu.Unlock()
		if assert.NoError(t, err) {
			results[len(state)] = append(results[len(state)], state)
		}
	}
	var callers sync.WaitGroup
	for writer := range writers {
		validate := func(ctx context.Context, list []string) error {
			time.Sleep(time.Duration(1+writer) * time.Millisecond) // the other replica stores an event,
			keep(replicas[writer%2].State(ctx, "7"))               // and a reader caches it
			if cfg.Clone != nil {
				clear(list)
			}
			return nil
		}
		callers.Go(func() {
			for i := range 2 * rounds { // each request is repeated on the other replica
				item := fmt.Sprint(writer, "/", i/2)
				result, err := replicas[(writer+i)%2].StoreIfValid(t.Context(), "7", item, validate, atomicstore.RequestID(item))
				keep(result.State, err)
			}
		})
	}
	callers.Wait()
	keep(replicas[2].State(t.Context(), "7"))
	var want []string
	for e, err := range typed.Events(cfg.Events, client.ReadStream(t.Context(), "cart-7", eventstore.Start)) {
		require.NoError(t, err)
		want = cfg.Fold(want, e)
		require.NotEmpty(t, results[len(want)])
		for _, got := range results[len(want)] {
			require.Equal(t, want, got)
		}
	}
	require.Len(t, want, writers*rounds)
	require.NotEmpty(t, replicas[0].Scopes(), "it still caches")
}

func TestAStateThatTakesOverASliceOfANewEventLeavesTheEventAlone(t *testing.T) {
	store, err := atomicstore.NewFolded(eventstoretest.Run(t, eventstoretest.InMemory()).Client(t), atomicstore.FoldedConfig[[]int, []int]{
		Config: atomicstore.Config[[]int]{Category: "sum", Events: typed.NewRegistry[[]int](typed.JSON[[]int]("added"))},
		Clone:  slices.Clone[[]int],
		Fold: func(sums []int, e typed.Event[[]int]) []int {
			if sums == nil {
				return e.Value
			}
			sums[0] += e.Value[0]
			return sums
		},
	})
	require.NoError(t, err)
	result, err := store.StoreAllIfValid(t.Context(), "7", [][]int{{1}, {2}}, func(context.Context, []int) error { return nil })
	require.NoError(t, err)
	require.Equal(t, []int{3}, result.State)
	require.Equal(t, []int{1}, result.Stored[0].Value)
}

// While one replica validates "pen", the other stores "ink", and a reader caches that. Both append to the same three items.
func TestALostConflictLeavesNoTraceInASlice(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	newReplica := func() *atomicstore.FoldedStore[string, []string] {
		store, err := atomicstore.NewFolded(client, listConfig{Config: cartConfig, Fold: appendItem})
		require.NoError(t, err)
		return store
	}
	here, there := newReplica(), newReplica()
	add := func(store *atomicstore.FoldedStore[string, []string], meanwhile func(), items ...string) []string {
		result, err := store.StoreAllIfValid(t.Context(), "7", items, func(context.Context, []string) error {
			meanwhile()
			return nil
		})
		require.NoError(t, err)
		return result.State
	}
	add(there, func() {}, "a", "b", "c")
	overtake := sync.OnceFunc(func() {
		add(there, func() {}, "ink")
		_, err := here.State(t.Context(), "7")
		require.NoError(t, err)
	})
	require.Equal(t, []string{"a", "b", "c", "ink", "pen"}, add(here, overtake, "pen"))
}
