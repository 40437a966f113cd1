package gateway

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

func TestTheGatewayDialsItsTargetIfTheNamedLeaderCannotBeReached(t *testing.T) {
	t.Parallel()
	const balancer = "127.0.0.1:7000"
	for _, hangs := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := &world{T: t, network: memnet.New()}
			nodes := w.startCluster()
			leader, _ := nodes.Leader()
			w.startGateway(Config{Target: "kurrentdb://" + balancer + "?tls=false"})
			var clients atomic.Int64 // not the dials, because net/http may open a further connection for a client
			w.gateway.nodes.options.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if addr == balancer { // round robin, from a follower on
					return w.network.Dial(ctx, network, hostOf(nodes, (leader+1+int(clients.Load()))%3))
				}
				if hangs {
					<-ctx.Done()
				}
				return nil, syscall.ECONNREFUSED
			}
			startedAt := time.Now()
			for range 2 {
				c := w.dial(admin)
				c.send(appendOf("a", 1))
				c.expectEnd()
				synctest.Wait()
				clients.Add(1)
			}
			require.EqualValues(t, 0, w.dial(admin).stores(appendOf("a", 1)))
			require.Less(t, time.Since(startedAt), w.gateway.nodes.options.Timeout)
			w.logged("cannot reach the advertised leader")
		})
	}
}

func TestTheGatewayDoesNotFollowAnOldRedirectToAnotherCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, network: memnet.New()}
		w.startServer() // the other cluster
		nodes := w.startCluster()
		first, _ := nodes.Leader()
		firstAddr := hostOf(nodes, first)
		var isReused atomic.Bool
		w.startGateway(Config{
			Target: "kurrentdb://" + hostOf(nodes, (first+1)%3) + "?tls=false",
			Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
				if addr == firstAddr && isReused.Load() {
					addr = "127.0.0.1:2113"
				}
				return w.network.Dial(ctx, network, addr)
			},
		})
		require.EqualValues(t, 0, w.storeWithRetries(appendOf("a", 1)))

		require.NoError(t, nodes.Kill(first))
		isReused.Store(true)
		require.EqualValues(t, 1, w.storeWithRetries(appendOf("a", 1)))
		w.logged("the server behind this address was restarted or replaced")
		_, err := w.direct().LastEvent(t.Context(), "a")
		require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
	})
}

func TestTheServerMayBeSilentFor20Seconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, network: memnet.New()}
		w.startServer()
		w.startGateway(Config{Target: "kurrentdb://127.0.0.1:2113?tls=false"})
		c := w.dial(admin)
		c.ping()
		synctest.Wait()
		w.line.hold()
		startedAt := time.Now()
		c.expectEnd()
		require.InDelta(t, 20, time.Since(startedAt).Seconds(), 1)
	})
}
