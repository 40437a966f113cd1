package client_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
)

// withGRPCCluster runs a test with an idle client of a cluster, which has the default settings.
func withGRPCCluster(t *testing.T, test func(t *testing.T, nodes *eventstoretest.ClusterServer, c *eventstore.Client)) {
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: plain261()}))
		nodes.Ready()
		c, err := eventstore.Connect(t.Context(), nodes.GRPCURL(), eventstore.WithDialer(nodes.Dial))
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		test(t, nodes, c)
	})
}

func TestOverGRPCANodeMayBeSilentFor20Seconds(t *testing.T) {
	withGRPCCluster(t, func(t *testing.T, nodes *eventstoretest.ClusterServer, c *eventstore.Client) {
		first := c.State()
		nodes.Pause(nodes.Leader())
		time.Sleep(19 * time.Second)
		require.Equal(t, first, c.State())
		time.Sleep(4 * time.Second)
		require.Equal(t, hostOf(nodes.HTTPURL(nodes.Leader())), c.State().Addr)
		require.NotEqual(t, first.Addr, c.State().Addr)
	})
}

func TestOverGRPCTheLeaderCheckDoesNotWaitForTheKeepAlive(t *testing.T) {
	withGRPCCluster(t, func(t *testing.T, nodes *eventstoretest.ClusterServer, c *eventstore.Client) {
		first := c.State().Addr
		nodes.Partition(nodes.Leader())
		time.Sleep(15 * time.Second)
		require.Equal(t, hostOf(nodes.HTTPURL(nodes.Leader())), c.State().Addr)
		require.NotEqual(t, first, c.State().Addr)
	})
}
