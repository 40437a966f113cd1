package client_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/server"
)

// secureLink is the network between a client and a cluster with TLS. Set its plain fields before the first dial.
type secureLink struct {
	nodes *eventstoretest.ClusterServer

	dialTime     time.Duration
	replyTime    time.Duration // beyond dialTime, this is how busy the nodes are
	hangsUntil   time.Time     // connections that are opened earlier are accepted, but never served
	opened, hung atomic.Int64  // all connections, and those that still hang

	handshakes    atomic.Int64 // connections that a node has accepted
	handshakeTime atomic.Int64 // the time.Duration for which each waits for its turn
}

func overSecureLinks(t *testing.T, test func(t *testing.T, l *secureLink)) {
	t.Helper()
	for protocol, options := range map[string][]eventstoretest.Option{
		"TCP":  {eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: server.Dialect2110()})},
		"gRPC": {eventstoretest.InMemory(), eventstoretest.Dev(), eventstoretest.TLS()},
	} {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, &secureLink{nodes: eventstoretest.Cluster(t, 3, options...)}) })
		})
	}
}

func (l *secureLink) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	l.opened.Add(1)
	if time.Now().Before(l.hangsUntil) {
		client, node := net.Pipe()
		l.hung.Add(1)
		go func() {
			defer l.hung.Add(-1)
			_, _ = io.Copy(io.Discard, node)
		}()
		return client, nil
	}
	_ = pause.For(ctx, l.dialTime) // the dial returns the error
	c, err := faultnet.Distance{Inner: l.nodes, RoundTrip: l.replyTime}.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	l.handshakes.Add(1)
	queued, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Duration(l.handshakeTime.Load()))
	return queuedConn{Conn: c, turn: queued.Done(), leave: cancel}, nil
}

// queuedConn is a connection that a busy node has accepted, but reads only when its turn has come.
type queuedConn struct {
	net.Conn
	turn  <-chan struct{}
	leave func()
}

func (c queuedConn) Write(b []byte) (int, error) {
	<-c.turn
	return c.Conn.Write(b)
}

func (c queuedConn) Close() error {
	defer c.leave()
	return c.Conn.Close()
}

// client has the settings for a quick failover.
func (l *secureLink) client(t *testing.T, more ...eventstore.Option) *eventstore.Client {
	t.Helper()
	quickly := eventstore.WithBackoff(func() backoff.BackOff { return backoff.NewConstantBackOff(500 * time.Millisecond) })
	return l.nodes.Client(t, append(more, quickly, eventstore.WithHeartbeat(time.Second, time.Second), eventstore.WithDialer(l.dial))...)
}

func TestNodesThatHangGetFewHandshakesAndAllAreClosed(t *testing.T) {
	overSecureLinks(t, func(t *testing.T, l *secureLink) {
		l.hangsUntil = time.Now().Add(time.Hour)
		c := l.client(t, eventstore.WithLazyConnect())
		time.Sleep(time.Minute)
		require.NoError(t, c.Close())
		synctest.Wait()
		require.LessOrEqual(t, l.opened.Load(), int64(110))
		require.Zero(t, l.hung.Load())
	})
}

func TestBusyNodesWithoutALeaderGetFewConnections(t *testing.T) {
	overSecureLinks(t, func(t *testing.T, l *secureLink) {
		l.nodes.Partition(0)
		l.nodes.Partition(1)
		time.Sleep(30 * time.Second) // the leader steps down
		l.replyTime = 250 * time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		_, err := l.client(t).Append(ctx, "s", eventstore.Any, numbered(1))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.LessOrEqual(t, l.opened.Load(), int64(20))
	})
}

// The next connection through a load balancer may work although the last one hangs.
func TestConnectSoonFindsNodesThatHungAtFirst(t *testing.T) {
	overSecureLinks(t, func(t *testing.T, l *secureLink) {
		l.hangsUntil = time.Now().Add(3 * time.Second)
		l.client(t)
		require.Less(t, time.Since(l.hangsUntil), 2*time.Second)
	})
}

// A leader that hangs makes each gossip round slow, and so does a distant network. Neither is a reason to ask less often.
func TestOnlyBusyNodesDelayAFailover(t *testing.T) {
	for name, c := range map[string]struct{ dialTime, replyTime, limit time.Duration }{
		"idle":    {0, 0, 3 * time.Second},
		"distant": {200 * time.Millisecond, 200 * time.Millisecond, 6 * time.Second},
		"busy":    {0, 200 * time.Millisecond, 18500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			overSecureLinks(t, func(t *testing.T, l *secureLink) {
				l.dialTime, l.replyTime = c.dialTime, c.replyTime
				client := l.client(t)
				leader := l.nodes.Leader()
				l.nodes.Partition(l.nodes.Followers()[0]) // which delays the election
				l.nodes.Pause(leader)
				appended := make(chan error, 1)
				go func() {
					_, err := client.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
					appended <- err
				}()
				time.Sleep(7 * time.Second)
				l.nodes.Heal()
				l.nodes.Partition(leader)
				for l.nodes.Leader() == leader {
					time.Sleep(10 * time.Millisecond)
				}
				elected := time.Now()
				require.NoError(t, <-appended)
				require.LessOrEqual(t, time.Since(elected), c.limit)
			})
		})
	}
}

// gossip returns a resolver that knows the members.
func (l *secureLink) gossip(t *testing.T) *cluster.Gossip {
	t.Helper()
	g, err := cluster.NewGossip(cluster.Config{
		Seeds: []string{strings.TrimPrefix(l.nodes.HTTPURL(0), "https://")}, GRPC: strings.HasPrefix(l.nodes.URL(), "kurrentdb"),
		Secure: true, TLS: &tls.Config{InsecureSkipVerify: true}, MaxTimeout: 7 * time.Second, Dial: l.dial,
	})
	require.NoError(t, err)
	_, err = g.Members(t.Context())
	require.NoError(t, err)
	return g
}

func TestCallersShareOneGossipRoundOfAMajorityOfBusyNodes(t *testing.T) {
	overSecureLinks(t, func(t *testing.T, l *secureLink) {
		g := l.gossip(t)
		l.handshakes.Store(0)
		l.handshakeTime.Store(int64(3 * time.Second))
		var callers sync.WaitGroup
		for range 4 {
			callers.Go(func() {
				_, err := g.Leader(t.Context())
				assert.NoError(t, err)
			})
			time.Sleep(500 * time.Millisecond)
		}
		callers.Wait()
		for _, want := range []int{2, 4} { // Members uses the kept reply once
			members, err := g.Members(t.Context())
			require.NoError(t, err)
			require.Len(t, members, 3)
			require.EqualValues(t, want, l.handshakes.Load())
		}
	})
}

func TestASlowNodeDoesNotSwitchBatchesOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.Dev(), eventstoretest.TLS())
		l := &secureLink{nodes: nodes, replyTime: 700 * time.Millisecond}
		whole, _ := l.gossip(t).WriteGuarantees()
		require.True(t, whole)
	})
}
