package chaos_test

import (
	"context"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// This test runs a few seeds over gRPC. The step grpc of .ci/run runs all tests that can, with many seeds.
func TestOverGRPC(t *testing.T) {
	t.Run("RandomFaults", func(t *testing.T) { overgrpc.Run(t, 12, TestRandomFaults) })
	t.Run("Linearizable", func(t *testing.T) { overgrpc.Run(t, 1, TestOperationsAreLinearizable) })
}

// bridgedNetwork has a bridge at the server's end of each connection to the TCP port.
//
// The checker of groups needs the frames at that end, after all faults, and cannot read HTTP/2. So its clients use TCP,
// and only the last step to the server is gRPC.
type bridgedNetwork struct {
	eventstoretest.Network
	t         *testing.T
	tcp, grpc string // the address of the TCP port, and the target that replaces it
}

// runBridged starts a server whose connections a wire records before they reach a bridge. It keeps the default
// dialect, which is 23.10 over gRPC.
func runBridged(t *testing.T, w *wire, opts []eventstoretest.Option) *eventstoretest.Server {
	t.Helper()
	t.Setenv(string(testenv.GRPC), "")
	n := &bridgedNetwork{Network: w.Network, t: t}
	w.Network = n
	srv := eventstoretest.Run(t, append(opts, eventstoretest.OnNetwork(w))...)
	_, n.tcp, _ = strings.Cut(srv.DirectURL(), "@")
	n.grpc = strings.Replace(srv.HTTPURL(), "http", "kurrentdb", 1) + "?tls=false"
	return srv
}

// realNetwork returns the network in which each test below t reaches the real server. If the environment names it for
// gRPC, these tests get a target for TCP, and a bridge.
func realNetwork(t *testing.T) func(*testing.T) eventstoretest.Network {
	t.Helper()
	if !overgrpc.Real() {
		return func(*testing.T) eventstoretest.Network { return faultnet.TCP{} }
	}
	const tcp = "bridge.invalid:1113" // only bridgedNetwork knows this address
	grpc := testenv.TCP.Get()
	parsed, err := url.Parse(grpc)
	require.NoError(t, err)
	t.Setenv(string(testenv.TCP), (&url.URL{Scheme: "tcp", User: parsed.User, Host: tcp}).String())
	return func(t *testing.T) eventstoretest.Network {
		t.Helper()
		return &bridgedNetwork{Network: faultnet.TCP{}, t: t, tcp: tcp, grpc: grpc}
	}
}

// The checker once panicked here, because it had recorded no consumer in the frames of HTTP/2.
func TestConsumersOfARealServerAreRecordedOverGRPC(t *testing.T) {
	d := server.Dialect261()
	d.TLS = false
	s, err := server.Start(server.Config{Dialect: d})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	t.Setenv(string(testenv.GRPC), "")
	t.Setenv(string(testenv.HTTP), s.HTTPURL())
	t.Setenv(string(testenv.TCP), strings.Replace(s.HTTPURL(), "http://", "kurrentdb://admin:changeit@", 1)+"?tls=false")
	r := newGroupPlan(1).start(t, realNetwork(t)(t), nil, joinReal)
	defer func() { require.NoError(t, r.direct.Close()) }()
	require.NoError(t, persistent.Create(t.Context(), r.direct, r.main, "g", persistent.DefaultSettings()))
	consumer, err := persistent.Join(t.Context(), r.direct, persistent.Config{Stream: r.main, Group: "g"})
	require.NoError(t, err)
	require.NoError(t, consumer.Close())
	require.NotNil(t, r.wire.current("manager", "g"))
}

func (r *groupRun) bridged() bool {
	_, is := r.wire.Network.(*bridgedNetwork)
	return is
}

// Dial implements eventstoretest.Network.
func (n *bridgedNetwork) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if addr == n.tcp {
		return overgrpc.Bridge(ctx, n.t, n.grpc, n.Network.Dial)
	}
	return n.Network.Dial(ctx, network, addr)
}

// consuming lets a worker handle the events of a group. It must get each of them at least once.
var consuming = scenario{
	name: "group",
	prepare: func(t *testing.T, direct *eventstore.Client) {
		t.Helper()
		require.NoError(t, persistent.Create(t.Context(), direct, stream, "g", persistent.DefaultSettings()))
		write(t, direct, 0, 6)
	},
	run: func(ctx context.Context, t *testing.T, c, _ *eventstore.Client) {
		t.Helper()
		consumer, err := persistent.Join(ctx, c, persistent.Config{Stream: stream, Group: "g"})
		require.NoError(t, err)
		defer func() { _ = consumer.Close() }() //nolint:contextcheck // a fault may hit the last acks
		working, done := context.WithCancel(ctx)
		defer done()
		got := map[int64]bool{}
		err = consumer.RunEvents(working, 1, func(_ context.Context, e eventstore.ResolvedEvent) error {
			if got[e.Event.Number] = true; len(got) == 6 {
				done()
			}
			return nil
		})
		require.Equal(t, numbersUpTo(6), slices.Sorted(maps.Keys(got)), "the worker has ended with %v", err)
	},
}

// A server removes a consumer some time after its call was cancelled. The next Join of the client must wait for that.
func TestAClosedConsumerMakesRoomOverGRPC(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "26.1")
	synctest.Test(t, func(t *testing.T) {
		c, settings := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t), persistent.DefaultSettings()
		settings.MaxSubscribers = 1
		require.NoError(t, persistent.Create(t.Context(), c, stream, "g", settings))
		for range 30 {
			consumer, err := persistent.Join(t.Context(), c, persistent.Config{Stream: stream, Group: "g"})
			require.NoError(t, err)
			require.NoError(t, consumer.Close())
		}
	})
}
