package grpcapi_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server"
)

// The leader is paused, so the follower still waits for the reply to a forwarded write when it is killed.
func TestKillDoesNotWaitForAChangeOfAUser(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster, nodes := startNodes(t, server.Config{})
		leader, _ := cluster.Leader()
		require.NoError(t, cluster.Pause(leader))
		nodes[1].open(usersService+"Create", userRequest("ann", "first"))
		synctest.Wait()
		startedAt := time.Now()
		require.NoError(t, cluster.Kill((leader+1)%3))
		require.Zero(t, time.Since(startedAt))
	})
}

func TestKillEndsTheCallsOfAPausedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster, nodes := startNodes(t, server.Config{Dialect: server.Dialect261()})
		leader, _ := cluster.Leader()
		c, g := streamsClient{nodes[0]}, &groupTest{client: nodes[0]}
		c.write("s", proposed(3, "t", strings.Repeat("x", 40<<10)))
		g.ok(g.change("Create", groupFromS, ""))
		slow := streamsClient{c.stranger().as("admin", "changeit")}
		slow.read(`stream{name{name:"s"} start{}} subscribe{}`)
		(&groupTest{client: slow.client}).join(groupOnS, 10)

		require.NoError(t, cluster.Partition(leader)) // so the writes wait
		c.open(streamsService+"BatchAppend", c.part(uuid.New(), "a", "any{}", true, nil))
		c.open(streamsService+"Append", c.writeRequests("a", "any{}", nil)...).closeSend()
		c.open(appendRecords, recordsFor("a", "b"))
		c.open(usersService+"Create", userRequest("ann", "first"))
		c.open(groupService+"Delete", g.request(&rpcpb.GroupDelete{}, `options{group:"g" %s}`, groupOnS))
		synctest.Wait()
		require.NoError(t, cluster.Pause(leader))
		startedAt := time.Now()
		require.NoError(t, cluster.Kill(leader))
		require.Zero(t, time.Since(startedAt))
	})
}

// Over TCP a leader that loses its role confirms the writes that wait for a majority.
func TestADeposedLeaderConfirmsNoAppend(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster, nodes := startNodes(t, server.Config{Dialect: server.Dialect261()})
		old, _ := cluster.Leader()
		require.NoError(t, cluster.Partition(old))
		var pending []*openCall
		for ; nodes[0].leads(); time.Sleep(500 * time.Millisecond) { // sooner than an append times out
			single := nodes[0].open(streamsService+"Append", streamsClient{nodes[0]}.writeRequests("c", "any{}", proposed(1, "t", "{}"))...)
			single.closeSend()
			pending = append(pending, single, nodes[0].open(appendRecords, recordsFor("a", "b")))
		}
		require.NotEmpty(t, pending)
		for _, o := range pending {
			require.False(t, o.receive(nil), "it was confirmed")
			require.Contains(t, []rpc.Code{rpc.DeadlineExceeded, rpc.Aborted, rpc.Unavailable, rpc.FailedPrecondition}, o.status().code)
		}
	})
}

// leads reports whether the node takes itself for the leader.
func (c *client) leads() bool {
	return c.call(operationsService+"RestartPersistentSubscriptions", nil, &rpcpb.Empty{}).code == rpc.OK
}
