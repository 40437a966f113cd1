package readside

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

// checkpointsOf returns the checkpoints of a process that is alive, and takes the process "dead" for dead.
func checkpointsOf(t *testing.T, srv *eventstoretest.Server, process string) *checkpoints {
	t.Helper()
	r, err := New(srv.Client(t), Config{Service: "bank", Process: process})
	require.NoError(t, err)
	r.processes.epoch, r.processes.aliveUntil, r.processes.dead["dead"] = 1, time.Now().Add(time.Hour), true
	return r.checkpoints
}

func requireOwner(t *testing.T, c *checkpoints, want string) {
	t.Helper()
	r, err := c.read(t.Context(), "shard")
	require.NoError(t, err)
	require.Equal(t, want, r.Owner)
}

func briefly(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 1100*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

// Other processes wait for the lease of a process that is alive. So it must not keep one after its worker has ended.
func TestAProcessKeepsNoLeaseWithoutAWorker(t *testing.T) {
	for name, end := range map[string]func(t *testing.T, srv *eventstoretest.Server, dead, c *checkpoints){
		"the request for the lease of a dead process arrives late": func(t *testing.T, srv *eventstoretest.Server, dead, c *checkpoints) {
			t.Helper()
			_, err := dead.Acquire(t.Context(), "shard", componentWorker, 0)
			require.NoError(t, err)
			var late messages.Append
			srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				if f.Command == messages.WriteEvents && late.Stream == "" && late.Decode(append([]byte(nil), f.Body...), nil) == nil {
					return eventstoretest.Drop
				}
				return eventstoretest.Pass
			})
			_, err = c.Acquire(briefly(t), "shard", componentWorker, 0)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.NoError(t, c.releaseUnused(t.Context()))
			_, err = dead.client.AppendOne(t.Context(), late.Stream, eventstore.ExpectedVersion(late.Expected),
				eventstore.EventData{Type: "checkpoint", Data: late.Events[0].Data})
			require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
		},
		"the worker ends while the process is not sure that it is alive": func(t *testing.T, _ *eventstoretest.Server, _, c *checkpoints) {
			t.Helper()
			_, err := c.Acquire(t.Context(), "shard", componentWorker, 0)
			require.NoError(t, err)
			c.processes.aliveUntil = time.Now()
			_, err = c.Acquire(briefly(t), "shard", componentWorker, 0)
			require.ErrorIs(t, err, context.DeadlineExceeded)
		},
		"a read fails after a conflict": func(t *testing.T, srv *eventstoretest.Server, dead, c *checkpoints) {
			t.Helper()
			lease, err := c.Acquire(t.Context(), "shard", componentWorker, 0)
			require.NoError(t, err)
			require.NoError(t, dead.free(t.Context(), "shard"))
			reads := 0
			srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				if f.Command == messages.ReadEvent {
					if reads++; reads == 1 {
						return eventstoretest.Drop
					}
				}
				return eventstoretest.Pass
			})
			require.ErrorIs(t, lease.Save(briefly(t), "shard", eventstore.Start), context.DeadlineExceeded)
			require.NoError(t, lease.Release(t.Context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				c := checkpointsOf(t, srv, "alive")
				end(t, srv, checkpointsOf(t, srv, "dead"), c)
				require.NoError(t, c.releaseUnused(t.Context()))
				r, err := c.read(t.Context(), "shard")
				require.NoError(t, err)
				require.NotEqual(t, "alive", r.Owner)
				require.Empty(t, c.unreleased)
			})
		})
	}
}

func TestALostLeaseStaysLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		dead, c := checkpointsOf(t, srv, "dead"), checkpointsOf(t, srv, "alive")
		lost, err := dead.Acquire(t.Context(), "shard", componentWorker, 0)
		require.NoError(t, err)
		lease, err := c.Acquire(t.Context(), "shard", componentWorker, 0)
		require.NoError(t, err)
		for range 2 {
			require.ErrorIs(t, lost.Save(t.Context(), "shard", eventstore.Start), listener.ErrFenced)
		}
		require.ErrorIs(t, lost.Release(t.Context()), listener.ErrFenced)
		require.NoError(t, dead.releaseUnused(t.Context()))
		requireOwner(t, c, "alive")
		require.NoError(t, lease.Release(t.Context()))
		requireOwner(t, c, "")
	})
}
