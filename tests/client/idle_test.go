package client_test

import (
	"context"
	"log/slog"
	"net"
	"path"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// defaultCheckInterval is the time between two leader checks.
const defaultCheckInterval = 3500 * time.Millisecond

func TestIdleClientSendsNoPasswordAfterItsFirstLeaderCheck(t *testing.T) {
	onSecureGRPCCluster(t, func(t *testing.T, nodes *eventstoretest.ClusterServer) {
		counting, calls := countPasswords(t.Context())
		c := discoverAndAppend(counting, t, nodes)
		for range 2 {
			time.Sleep(2*defaultCheckInterval + time.Second)
			require.Positive(t, calls.Swap(0))
			time.Sleep(5 * time.Minute)
			require.Zero(t, calls.Load())

			nodes.Elect(nodes.Followers()[0])
			time.Sleep(defaultCheckInterval + 100*time.Millisecond)
			require.Equal(t, path.Base(nodes.HTTPURL(nodes.Leader())), c.State().Addr, "the next check has noticed the election")
		}
	})
}

// Gossip lists the address that the client has dialed as the leader, but a load balancer has led it to another node.
func TestIdleClientTrustsGossipOnlyAfterAReadHasAgreed(t *testing.T) {
	onSecureGRPCCluster(t, func(t *testing.T, nodes *eventstoretest.ClusterServer) {
		leader := path.Base(nodes.HTTPURL(nodes.Leader()))
		follower := path.Base(nodes.HTTPURL(nodes.Followers()[0]))
		var isRouted atomic.Bool
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			if !isRouted.Load() {
				addr = follower
			}
			return nodes.Dial(ctx, network, addr)
		}
		c, err := eventstore.Connect(t.Context(), targetOf(nodes), eventstore.WithDialer(dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		require.Equal(t, leader, c.State().Addr)

		isRouted.Store(true)
		time.Sleep(defaultCheckInterval + time.Second)
		require.EqualValues(t, 1, c.Stats().Reconnects, "the client has stayed on a follower")
	})
}
