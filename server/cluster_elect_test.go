package server

import (
	"context"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// plain returns a dialect without TLS that allows anonymous clients.
func plain(d Dialect) Dialect {
	d.TLS, d.NoAnonymous = false, false
	return d
}

// elects elects a node, and checks that the other nodes in the list name it as the only leader.
func (c *testCluster) elects(id int, within time.Duration, knownBy ...int) {
	c.tb.Helper()
	ctx, cancel := context.WithTimeout(c.tb.Context(), within)
	defer cancel()
	require.NoError(c.tb, c.Elect(ctx, id))
	require.Equal(c.tb, id, c.leader())
	for _, other := range knownBy {
		require.Equal(c.tb, id, c.running(other).cluster.role.Load().leaderID)
		for i, m := range c.knownBy(other) {
			require.Equal(c.tb, i == id, m.Alive && m.State == quorum.Master, "node %d about node %d", other, i)
		}
	}
}

func TestElectLosesNoWrite(t *testing.T) {
	for _, d := range []Dialect{Dialect41(), plain(Dialect2310())} {
		runClusterOf(t, 3, Config{Dialect: d}, func(t *testing.T, c *testCluster) {
			require.NoError(t, c.Prefer(0, 9))
			confirmed := 0
			for round := range 4 {
				old := c.leader()
				next := (old + 1 + round%2) % 3
				l, server := c.to(old), c.running(old).Server
				var elected sync.WaitGroup
				elected.Go(func() {
					time.Sleep(5 * time.Millisecond)
					assert.NoError(t, c.Elect(t.Context(), next))
				})
				var ids []messages.ID
				for range 40 {
					ids = append(ids, l.send(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: []messages.NewEvent{event("t", "{}", "")}, RequireLeader: true}, "admin", "changeit"))
					time.Sleep(700 * time.Microsecond)
				}
				refused := 0
				for _, id := range ids {
					var m messages.AppendCompleted
					if a := l.reply(id); a.command == messages.NotHandled {
						refused++
					} else {
						require.NoError(t, m.Decode(a.body))
						require.Equal(t, messages.Success, m.Result)
						confirmed++
					}
				}
				require.True(t, refused > 0 && refused < len(ids), "%d were refused", refused)
				elected.Wait()
				c.elects(next, time.Nanosecond, 0, 1, 2)
				require.Same(t, server, c.running(old).Server, "the old leader goes on running")
				require.EqualValues(t, confirmed-1, c.to(next).forward("s", 0, 1).last, "refused writes are not stored")
			}
			require.Empty(t, c.RolledBack())
			for id, m := range c.knownBy(0) {
				require.Equal(t, []int{9, 0, 0}[id], m.Priority)
			}
		})
	}
}

func TestElectAfterAFault(t *testing.T) {
	for name, fault := range map[string]func(*Cluster, int) error{
		"kill": (*Cluster).Kill, "pause": (*Cluster).Pause, "partition": func(c *Cluster, id int) error { return c.Partition(id) },
	} {
		t.Run(name, func(t *testing.T) {
			runCluster(t, 3, func(t *testing.T, c *testCluster) {
				old, others := c.roles()
				c.to(old).appended("s", -1, "a")
				l := c.to(old)
				require.NoError(t, fault(c.Cluster, old))
				if name == "partition" {
					l.writes("s", 0, "x", true) // the old leader will have to restart without it
				}
				c.elects(others[0], time.Second, others...)
				c.to(others[0]).appended("s", 0, "b")
				c.Heal()
				require.NoError(t, c.Start(old))
				require.NoError(t, c.Resume(old))
				c.elects(old, 10*time.Second, 0, 1, 2)
				c.to(old).appended("s", 1, "c")
				require.Empty(t, c.RolledBack())
			})
		})
	}
}

func TestElectRejectsIneligibleNodes(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader, others := c.roles()
		clone, err := c.AddClone()
		require.NoError(t, err)
		replica, err := c.AddReadOnlyReplica()
		require.NoError(t, err)
		c.ready()
		startedAt := time.Now()
		require.ErrorIs(t, c.Elect(t.Context(), -1), ErrNoNode)
		require.ErrorContains(t, c.Elect(t.Context(), 5), "elect node 5: no such node: the cluster has nodes 0 to 4")
		require.ErrorContains(t, c.Elect(t.Context(), clone), "clone")
		require.ErrorContains(t, c.Elect(t.Context(), replica), "read-only replica")
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, c.Elect(ended, others[0]), context.Canceled)
		require.NoError(t, c.Elect(t.Context(), leader))
		require.NoError(t, c.Partition(others[0], clone))
		require.ErrorContains(t, c.Elect(t.Context(), others[0]), "it reaches 1 of 3 voting nodes")
		require.NoError(t, c.Pause(others[1]))
		require.ErrorContains(t, c.Elect(t.Context(), others[1]), "paused")
		require.ErrorContains(t, c.Elect(t.Context(), leader), "not a majority")
		require.NoError(t, c.Kill(others[1]))
		require.ErrorIs(t, c.Elect(t.Context(), others[1]), ErrNoNode)
		require.NoError(t, c.Close())
		require.ErrorIs(t, c.Elect(t.Context(), leader), core.ErrClosed)
		require.Zero(t, time.Since(startedAt))
	})
}

func TestElectIsCanceledOrConcurrent(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *testCluster) {
		_, others := c.roles()
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.ErrorIs(t, c.Elect(ctx, others[0]), context.DeadlineExceeded)
		time.Sleep(time.Second)
		c.to(c.leader()).appended("s", -1, "a")
		var calls sync.WaitGroup
		for id := range 3 {
			calls.Go(func() { assert.NoError(t, c.Elect(t.Context(), id)) })
		}
		calls.Wait()
		c.to(c.leader()).appended("s", 0, "b")
	})
}

func TestALeaderResignsOverHTTP(t *testing.T) {
	runClusterOf(t, 3, Config{Dialect: plain(Dialect20())}, func(t *testing.T, c *testCluster) {
		old, others := c.roles()
		post := func(id int, path, login string) int {
			return c.running(id).asked(t, http.MethodPost, "/admin/node/"+path, "", login).status
		}
		require.Equal(t, http.StatusBadRequest, post(old, "priority/high", "ops"))
		require.Equal(t, http.StatusUnauthorized, post(old, "resign", ""))
		for i, id := range others {
			require.Equal(t, http.StatusOK, post(id, "priority/"+strconv.Itoa(i+1), "ops"))
			require.Equal(t, http.StatusOK, post(id, "resign", "ops"))
		}
		time.Sleep(time.Second)
		require.Equal(t, old, c.leader(), "followers ignore the request")
		require.Equal(t, http.StatusOK, post(old, "resign", "ops"))
		time.Sleep(time.Second)
		require.Equal(t, others[1], c.leader())
	})
}
