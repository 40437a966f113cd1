package server

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// running returns a node of the cluster that runs.
func (c *testCluster) running(id int) *node {
	c.tb.Helper()
	n, err := c.node(id)
	require.NoError(c.tb, err)
	return &node{Server: n.server, network: c.network}
}

// A group that was created before the others are loaded would be stored in their place.
func TestALeaderIsNotReadyBeforeItHasLoadedItsGroups(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader := c.running(c.leader())
		leader.group(t, usualGroup("s"))
		leader.groups.StopAll() // as before the writer of a new leader has noticed its role
		p := leader.peer(t)
		for _, request := range []messages.Request{
			messages.Of(messages.CreatePersistentSubscription, killedGroup("other", "g")),
			messages.Of(messages.ConnectToPersistentSubscription,
				&pb.ConnectToPersistentSubscription{EventStreamId: new("s"), SubscriptionId: new("g"), AllowedInFlightMessages: new(int32(1))}),
		} {
			reason, _ := p.notHandled(p.call(request, "admin", "changeit"))
			require.Equal(t, pb.NotHandled_NotReady, reason)
		}
		require.Equal(t, http.StatusServiceUnavailable, leader.asked(t, http.MethodGet, "/subscriptions/s/g/info", "", "admin").status)
		require.NoError(t, leader.groups.Load())
		require.Equal(t, http.StatusOK, leader.asked(t, http.MethodGet, "/subscriptions/s/g/info", "", "admin").status)
	})
}

func TestAFollowerKeepsNoGroupThatItHasRejected(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *testCluster) {
		_, others := c.roles()
		follower := c.running(others[0])
		require.Equal(t, http.StatusInternalServerError, follower.asked(t, http.MethodPut, "/subscriptions/s/g", "{}", "admin").status)
		require.Zero(t, follower.groups.Count())
	})
}
