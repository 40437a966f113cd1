package readside_test

import (
	"context"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/messages"
)

// shares returns how many shards each process works on.
func (p *process) shares(t *testing.T) map[string]int {
	t.Helper()
	list, err := p.List(t.Context(), "")
	require.NoError(t, err)
	shares := make(map[string]int)
	for _, s := range list {
		shares[s.GetProcess()]++
	}
	return shares
}

func (p *process) untilShares(t *testing.T, want map[string]int) {
	t.Helper()
	require.Eventually(t, func() bool { return maps.Equal(want, p.shares(t)) }, waitTimeout, 50*time.Millisecond)
}

// The processes share the shards. When one ends, the others continue, and no event is handled twice.
func TestProcessesShareTheShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		all := ids(30)
		events(t, client, 2, all...)
		var got received
		var mu sync.Mutex
		by := make(map[string]int) // events that each process has handled
		side := func(name string) readside.Config {
			return readside.Config{Process: name, Sides: []readside.Side{{ID: "accounts", Handler: func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
				mu.Lock()
				by[name]++
				mu.Unlock()
				return got.handle(ctx, r)
			}}}}
		}
		a, b := start(t, srv.Client(t), side("a")), start(t, srv.Client(t), side("b"))
		a.untilShares(t, map[string]int{"a": 8, "b": 8})
		for _, id := range all {
			got.until(t, id, 1, 2)
		}
		want := []uint32{1, 2}
		for isShared := false; !isShared; { // The second process waits until the first one has released the leases.
			events(t, client, 1, all...)
			want = append(want, uint32(len(want)+1))
			for _, id := range all {
				got.until(t, id, want...)
			}
			mu.Lock()
			isShared = by["a"] > 0 && by["b"] > 0
			mu.Unlock()
		}
		start(t, srv.Client(t), side("c"))
		a.untilShares(t, map[string]int{"a": 6, "b": 5, "c": 5})
		b.stop()
		events(t, client, 1, all...)
		for _, id := range all {
			got.until(t, id, append(want, uint32(len(want)+1))...)
		}
		a.untilShares(t, map[string]int{"a": 8, "c": 8})
	})
}

// A process that loses its connection counts as dead after the lease time. Its shards go to the others.
func TestTakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		all := ids(20)
		var got received
		cfg := readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}, LeaseTTL: time.Second}
		cfg.Process = "lost"
		lostClient := srv.Client(t)
		start(t, lostClient, cfg)
		cfg.Process = "other"
		other := start(t, client, cfg)
		other.untilShares(t, map[string]int{"lost": 8, "other": 8})
		require.NoError(t, lostClient.Close()) // like a crash: nothing is released
		events(t, client, 1, all...)
		for _, id := range all {
			got.until(t, id, 1)
		}
		other.untilShares(t, map[string]int{"other": 16})
	})
}

// Processes with another number of shards wait until the old ones have ended. No event is lost, and each entity gets its events
// in order.
func TestAnotherNumberOfShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		all := ids(20)
		events(t, client, 2, all...)
		var got, after received
		cfg := readside.Config{Process: "old", Shards: 4, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}}
		old := start(t, client, cfg)
		for _, id := range all {
			got.until(t, id, 1, 2)
		}
		cfg.Process, cfg.Shards, cfg.Sides = "new", 7, []readside.Side{{ID: "accounts", Handler: after.handle}}
		waiting := start(t, srv.Client(t), cfg)
		require.Eventually(t, func() bool {
			err := waiting.Pause(t.Context(), "accounts", 0)
			return err != nil && strings.Contains(err.Error(), `waiting for process "old" to exit`)
		}, waitTimeout, 10*time.Millisecond)
		events(t, client, 1, all...)
		for _, id := range all {
			got.until(t, id, 1, 2, 3)
		}
		require.Empty(t, after.of(all[0]))
		old.stop()
		events(t, client, 1, all...)
		for _, id := range all {
			r := after.upTo(t, id, 4)
			for i := range r {
				require.Equal(t, 4-uint32(len(r))+uint32(i)+1, r[i], "%s: %v", id, r)
			}
		}
	})
}

// A process that has not heard of the others yet must not change the number of shards.
func TestANewProcessFirstLooksForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		var got received
		cfg := readside.Config{Process: "old", Shards: 1, LeaseTTL: 15 * time.Second, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}}
		old := start(t, srv.Client(t), cfg)
		time.Sleep(time.Second)
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Conn == 2 && f.Command == messages.ReadStreamEventsForward {
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		cfg.Process, cfg.Shards = "new", 2
		start(t, srv.Client(t), cfg)
		time.Sleep(3 * time.Second)
		require.NoError(t, old.Pause(t.Context(), "accounts", 0))
	})
}

// A process that starts long after others have crashed does not wait for them.
func TestProcessesThatCrashedLongAgo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		client := srv.Client(t)
		var got received
		cfg := readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}, LeaseTTL: time.Second}
		for range 3 {
			crashed := srv.Client(t)
			start(t, crashed, cfg)
			time.Sleep(100 * time.Millisecond)
			require.NoError(t, crashed.Close())
		}
		time.Sleep(1100 * time.Millisecond)
		cfg.Process = "new"
		p := start(t, client, cfg)
		shares := p.shares(t)
		for ; shares[""] > 0; shares = p.shares(t) { // The process has not begun yet.
			time.Sleep(time.Millisecond)
		}
		require.Equal(t, map[string]int{"new": 16}, shares)
		events(t, client, 1, ids(20)...)
		for _, id := range ids(20) {
			got.until(t, id, 1)
		}
	})
}

// Connections break again and again. The read sides lose no event, and each entity gets its events in order.
func TestLostConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := run(t)
		all := ids(20)
		var got received
		cfg := readside.Config{Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}, LeaseTTL: 5 * time.Second}
		start(t, srv.Client(t), cfg)
		start(t, srv.Client(t), cfg)
		client := srv.Client(t)
		for range 30 {
			events(t, client, 1, all...)
			srv.Cut()
			time.Sleep(20 * time.Millisecond)
		}
		for _, id := range all {
			r := got.upTo(t, id, 30)
			require.Equal(t, uint32(1), r[0])
			for i := 1; i < len(r); i++ {
				require.LessOrEqual(t, r[i], r[i-1]+1, "%s: %v", id, r)
			}
		}
	})
}

// After a crash, the next process waits for the lease and says so, unless it is the only one.
func TestAStartAfterACrash(t *testing.T) {
	for _, exclusive := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			srv := run(t)
			var got received
			cfg := readside.Config{Process: "crashed", Shards: 2, LeaseTTL: 15 * time.Second, Sides: []readside.Side{{ID: "accounts", Handler: got.handle}}}
			crashed := srv.Client(t)
			start(t, crashed, cfg)
			time.Sleep(time.Second)
			require.NoError(t, crashed.Close())

			var log locked.Text
			client := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
			events(t, client, 1, "a", "b")
			cfg.Process, cfg.Exclusive = "next", exclusive
			startedAt := time.Now()
			start(t, client, cfg)
			got.until(t, "a", 1)
			got.until(t, "b", 1)
			if exclusive {
				require.Less(t, time.Since(startedAt), 100*time.Millisecond)
				require.NotContains(t, log.String(), "lease")
				return
			}
			require.Greater(t, time.Since(startedAt), 10*time.Second)
			require.Contains(t, log.String(), `if it has crashed, its shards wait until the lease expires" process=crashed lease_ends_in=1`)
			require.Contains(t, log.String(), `msg="read side is waiting for a lease held by another process" lease=accounts~0~1 process=crashed`)
			require.Equal(t, 1, strings.Count(log.String(), "a process has not renewed its lease"))
			require.NotContains(t, log.String(), "listener ")
		})
	}
}
