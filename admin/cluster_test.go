package admin_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/server"
)

// withDialTimes has an Admin for three nodes, whose dials take these times. A connection ends with the context of the first
// node's dial, as that of a tunnel does.
func withDialTimes(t *testing.T, times [3]time.Duration, test func(t *testing.T, a *admin.Admin, connections *atomic.Int64)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		nodes.Elect(2)
		var connections atomic.Int64
		a, err := admin.New(nodes.URL(), eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			id := slices.IndexFunc([]int{0, 1, 2}, func(id int) bool { return strings.HasSuffix(nodes.HTTPURL(id), addr) })
			_ = pause.For(ctx, times[id]) // the dial returns the error
			c, err := nodes.Dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			connections.Add(1)
			if id == 0 {
				context.AfterFunc(ctx, func() { _ = c.Close() })
			}
			return c, nil
		}))
		require.NoError(t, err)
		test(t, a, &connections)
	})
}

func TestARequestGetsPastNodesThatDropPackets(t *testing.T) {
	const slow, silent = 5 * time.Second, time.Hour
	for times, want := range map[[3]time.Duration]time.Duration{
		{silent, 0, 0}:      7 * time.Second,
		{silent, silent, 0}: 10500 * time.Millisecond,
		{slow, slow, slow}:  slow,
	} {
		withDialTimes(t, times, func(t *testing.T, a *admin.Admin, connections *atomic.Int64) {
			began := time.Now()
			_, err := a.Users(t.Context())
			require.NoError(t, err)
			require.Equal(t, want, time.Since(began))
			require.EqualValues(t, 1, connections.Load())
		})
	}
}

// With one of three nodes down, the shutdown of another would cost the majority.
func TestNoOtherNodeGetsTheShutdownOfASilentOne(t *testing.T) {
	withDialTimes(t, [3]time.Duration{time.Hour}, func(t *testing.T, a *admin.Admin, connections *atomic.Int64) {
		require.ErrorIs(t, a.Scavenge(t.Context()), eventstore.ErrTimeout)
		require.ErrorIs(t, a.Shutdown(t.Context()), eventstore.ErrTimeout)
		require.Zero(t, connections.Load())
	})
}

func TestARequestThatMayHaveArrivedGoesToNoOtherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		nodes.Elect(2)
		nodes.Pause(0)
		a, err := admin.New(nodes.URL(), eventstore.WithDialer(nodes.Dial))
		require.NoError(t, err)
		err = a.CreateUser(t.Context(), admin.NewUser{Login: "ann", FullName: "Ann", Password: "secret"})
		require.True(t, eventstore.MaybeApplied(err), err)
	})
}

func TestTheTLSKeysApplyIfOnlyHTTPHasTLS(t *testing.T) {
	nodes := eventstoretest.Cluster(t, 1, eventstoretest.WithServer(server.Config{Dialect: server.Dialect2310()}))
	ping := func(more string) error {
		a, err := admin.New(strings.Replace(nodes.URL(), "tls=true", "gossip=https", 1) + more)
		require.NoError(t, err)
		return a.Ping(t.Context())
	}
	require.NoError(t, ping(""))
	require.ErrorContains(t, ping("&tlsServerName=other.example"), "not other.example; connect by one of its names")
}
