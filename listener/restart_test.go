package listener_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// A suite keeps its service running, and empties the tables after each test. That takes the lease, but nothing is failing.
func TestEmptiedTablesDoNotLengthenThePause(t *testing.T) {
	for partitions, limit := range map[int]time.Duration{0: time.Second, 3: 3 * time.Second} { // partitions have to be created again
		t.Run(fmt.Sprint(partitions, " partitions"), func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				store := newLeasedTxStore()
				l, err := listener.NewTx(c, listener.Config{Name: "l", Stream: "s", Partitions: partitions}, store, record)
				require.NoError(t, err)
				stop := start(t, l)
				for test := range 15 {
					startedAt := time.Now()
					write(t, c, test, 1)
					require.NoError(t, l.WaitFor(t.Context(), "s", int64(test)))
					require.LessOrEqual(t, time.Since(startedAt), limit, "test %d", test)
					store.locked(t, func() {
						require.Len(t, store.data.applied, test+1)
						store.data = newTxStore().data
						store.mu.Lock()
						defer store.mu.Unlock()
						clear(store.leases)
					})
				}
				require.NoError(t, stop())
			})
		})
	}
}

// blindStore can keep a listener from noticing a moved checkpoint before its next commit: the load with which the run watches the store
// then lasts until the run has ended, and calls atRunEnd.
type blindStore struct {
	*memoryTxStore
	isBlind  atomic.Bool
	atRunEnd func()
}

func (s *blindStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if s.isBlind.Load() {
		<-ctx.Done()
		s.atRunEnd()
	}
	return s.memoryTxStore.Load(ctx, name)
}

// Two instances have no leases. The second handles the held events, the first loses its next commit, and is stopped just then.
func TestAStopAfterALostRaceIsNoError(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		store := newTxStore()
		blind := &blindStore{memoryTxStore: store}
		cfg := listener.Config{Name: "l", Stream: "s", OnFailure: listener.RetryThenHold(1)}
		first, err := listener.NewTx(c, cfg, blind, func(context.Context, *txData, eventstore.ResolvedEvent) error { return errors.New("a bug") })
		require.NoError(t, err)
		blind.atRunEnd = first.Stop
		second, err := listener.NewTx(c, cfg, store, record)
		require.NoError(t, err)

		write(t, c, 0, 2)
		ended := make(chan error, 1)
		go func() { ended <- first.Run(t.Context()) }()
		time.Sleep(2 * time.Second)
		require.ErrorContains(t, first.Check(t.Context(), time.Second), "a bug")
		blind.isBlind.Store(true)
		time.Sleep(2 * time.Second)
		require.NoError(t, runFor(t, second, time.Second))
		write(t, c, 2, 1)
		stopErr := <-ended

		require.NoError(t, runFor(t, second, time.Second))
		store.want(t, 0, 3)
		require.NoError(t, stopErr)
	})
}
