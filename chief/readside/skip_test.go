package readside_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/readside"
)

// The handler would accept the event now, but must not get it. One of the two processes works on the shard.
func TestSkipDoesNotCallTheHandler(t *testing.T) {
	for _, state := range []string{"retrying", "stopped", "paused"} {
		for manager := range 2 {
			t.Run(fmt.Sprint(state, " by process ", manager), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					srv := run(t)
					events(t, srv.Client(t), 3, "ann")
					var failures atomic.Int64
					got := received{fail: func(name string) error {
						if name != "ann 2" {
							return nil
						}
						failures.Add(1)
						return errRejected
					}}
					side := readside.Side{ID: "accounts", Handler: got.handle}
					if state == "stopped" {
						side.OnFailure = readside.Stop
					}
					cfg := readside.Config{Shards: 2, LeaseTTL: 15 * time.Second, Sides: []readside.Side{side}}
					p := []*process{start(t, srv.Client(t), cfg), start(t, srv.Client(t), cfg)}[manager]
					time.Sleep(15 * time.Second) // until the waits between attempts are long
					for before := failures.Load(); state == "retrying" && failures.Load() == before; {
						time.Sleep(100 * time.Millisecond)
					}
					if state == "paused" {
						require.NoError(t, p.Pause(t.Context(), "accounts", readside.AllShards))
					}
					got.setFail(nil)
					require.NoError(t, p.Skip(t.Context(), "accounts", readside.AllShards))
					if state == "paused" {
						time.Sleep(3 * time.Second)
						require.Equal(t, []uint32{1}, got.of("ann"))
						require.NoError(t, p.Resume(t.Context(), "accounts", readside.AllShards))
					}
					got.until(t, "ann", 1, 3)
					skipped, err := p.Skipped(t.Context(), "accounts", 0)
					require.NoError(t, err)
					require.Len(t, skipped, 1)
					require.Equal(t, errRejected.Error(), skipped[0].GetError())
				})
			})
		}
	}
}

// After a crash, the checkpoint of a paused shard is before events that are handled. It can also be after the failure that is stored.
func TestSkipWithACheckpointElsewhere(t *testing.T) {
	const paused = `{"format":1,"shards":1,"sides":{"accounts":{"from":%q,` +
		`"shards":{"0":{"paused":true,"failure":{"entity":"ann","revision":3,"error":"refused"}}}}}}`
	for handled, wantSkipped := range map[int]int{1: 1, 3: 0} {
		synctest.Test(t, func(t *testing.T) {
			client := onBusyServer(t) // the search for the event must end there too
			events(t, client, handled, "ann")
			last, err := client.LastEvent(t.Context(), eventstore.AllStreams)
			require.NoError(t, err)
			events(t, client, 5-handled, "ann")
			_, err = client.AppendOne(t.Context(), "bank~readsides", eventstore.NoStream,
				eventstore.EventData{Type: "stored", JSON: true, Data: fmt.Appendf(nil, paused, last.Checkpoint())})
			require.NoError(t, err)
			var got received
			var calls atomic.Int64
			p := start(t, client, readside.Config{Shards: 1, Sides: []readside.Side{{
				ID: "accounts", Handler: func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
					calls.Add(1)
					return got.handle(ctx, r)
				},
			}}})
			require.NoError(t, p.Skip(t.Context(), "accounts", 0))
			require.Zero(t, calls.Load())
			skipped, err := p.Skipped(t.Context(), "accounts", 0)
			require.NoError(t, err)
			require.Len(t, skipped, wantSkipped)
			require.NoError(t, p.Resume(t.Context(), "accounts", 0))
			got.until(t, "ann", 4, 5)
		})
	}
}
