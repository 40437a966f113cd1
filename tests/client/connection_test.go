package client_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/heap"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// The server is away for a minute. Calls wait until it is back, or until their contexts end.
func TestCallsWaitWhileThereIsNoServer(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		if p.Number == 1 {
			return
		}
		alive(p, func(f messages.Frame) bool {
			p.Send(messages.Pong, f.ID, "")
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		synctest.Wait()
		require.Equal(t, eventstore.Reconnecting, c.State().Phase)
		require.ErrorIs(t, c.State().Err, eventstore.ErrConnectionLost)
		require.NoError(t, c.Ping(t.Context()))
		require.Equal(t, eventstore.Connected, c.State().Phase)
	})
}

// A call that was never sent says why there is no connection.
func TestCallWithoutAConnectionNamesTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		srv, err := server.Start(server.Config{Listen: network.Listen})
		require.NoError(t, err)
		c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(network.Dial))
		require.NoError(t, err)
		require.NoError(t, srv.Close())
		time.Sleep(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = c.Append(ctx, "s", eventstore.NoStream, numbered(1))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "connection refused")
		require.False(t, eventstore.MaybeApplied(err))
		require.NoError(t, c.Close())
	})
}

// A server that closes the connection says why in its last message. The error has this reason.
func TestTheLastMessageOfTheServerIsInTheError(t *testing.T) {
	const says = `Received bad network package. Error: no.`
	closes := func(p *scripted.Peer) {
		alive(p, func(messages.Frame) bool {
			p.Send(messages.BadRequest, messages.ID{}, says+"\n  at EventStore.Core")
			return false
		})
	}
	play(t, closes, func(t *testing.T, c *eventstore.Client) {
		for _, call := range []func(ctx context.Context) error{
			c.Ping,
			func(ctx context.Context) error { _, err := private.Session(c).Open(ctx, subscribe, window); return err },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			err := call(ctx)
			cancel()
			require.ErrorContains(t, err, says)
			require.NotContains(t, err.Error(), "EventStore.Core")
		}
	})
	synctest.Test(t, func(t *testing.T) {
		network := scripted.Listen(t, scripted.Identified(closes))
		_, err := eventstore.Connect(t.Context(), "tcp://a:b@"+scripted.Addr, eventstore.WithDialer(network.Dial), eventstore.WithAuthenticate())
		require.ErrorContains(t, err, says)
	})
}

// The connection stays open, but the server receives nothing. The client notices that by heartbeats, and repeats the
// calls on a new connection.
func TestHalfOpenConnectionIsReplaced(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		if p.Number == 1 {
			_, _ = io.Copy(io.Discard, p.Conn)
			return
		}
		stored(p, p.Want(messages.WriteEvents).ID)
		scripted.Drain(p)
	}, func(t *testing.T, c *eventstore.Client) {
		begun := time.Now()
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
		require.NoError(t, err)
		require.Equal(t, 3500*time.Millisecond, time.Since(begun))
	})
}

// The server sends heartbeats but never reads. When a write has made no progress for the timeout of a call, the client
// opens a new connection. The error names the cause.
func TestConnectionToAServerThatDoesNotReadIsReplaced(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		if p.Number > 1 {
			alive(p, func(f messages.Frame) bool {
				stored(p, f.ID)
				return true
			})
			return
		}
		for {
			time.Sleep(time.Second)
			b, _ := messages.AppendFrame(nil, messages.ID{1}, nil, messages.Raw(messages.HeartbeatRequest, nil))
			if _, err := p.Conn.Write(b); err != nil {
				return
			}
		}
	}, func(t *testing.T, c *eventstore.Client) {
		begun := time.Now()
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, large(1<<20))
		require.NoError(t, err)
		require.Less(t, time.Since(begun), 9*time.Second)
	})
	var cause error
	play(t, func(p *scripted.Peer) {
		for {
			time.Sleep(time.Second)
			b, _ := messages.AppendFrame(nil, messages.ID{1}, nil, messages.Raw(messages.HeartbeatRequest, nil))
			if _, err := p.Conn.Write(b); err != nil {
				return
			}
		}
	}, func(t *testing.T, c *eventstore.Client) {
		_, cause = c.Append(t.Context(), "s", eventstore.Any, large(1<<20))
	}, eventstore.WithMaxAttempts(1))
	require.ErrorIs(t, cause, eventstore.ErrConnectionLost)
	require.ErrorContains(t, cause, "the server has read nothing for 7s, and ")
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

// When the client connects to another node, calls in flight still get their replies from the old one.
func TestCallsInFlightEndOnTheOldConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		srv, err := server.Start(server.Config{Listen: network.Listen})
		require.NoError(t, err)
		leader := strings.TrimPrefix(srv.URL(), "tcp://")
		host, port, _ := strings.Cut(leader, ":")
		var n int32
		_, _ = fmt.Sscan(port, &n)
		info, err := proto.Marshal(&pb.LeaderInfo{ExternalTcpAddress: &host, ExternalTcpPort: &n, HttpAddress: &host, HttpPort: &n})
		require.NoError(t, err)
		scripted.ListenOn(t, network, "follower:1", scripted.Identified(func(p *scripted.Peer) {
			slow := p.Want(messages.DeleteStream).ID
			reason := pb.NotHandled_NotLeader
			p.SendRequest(p.Want(messages.WriteEvents).ID, messages.Of(messages.NotHandled, &pb.NotHandled{Reason: &reason, AdditionalInfo: info}))
			time.Sleep(2 * time.Second)
			p.SendRequest(slow, messages.Of(messages.DeleteStreamCompleted, &pb.DeleteStreamCompleted{Result: pb.OperationResult_Success.Enum()}))
			scripted.Drain(p)
		}))
		c, err := eventstore.Connect(t.Context(), "tcp://follower:1", eventstore.WithDialer(network.Dial))
		require.NoError(t, err)
		deleted := make(chan error, 1)
		go func() {
			_, err := c.HardDelete(t.Context(), "other", eventstore.Any)
			deleted <- err
		}()
		synctest.Wait()
		_, err = c.Append(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, err)
		require.Equal(t, leader, c.State().Addr)
		require.NoError(t, <-deleted)
		require.NoError(t, c.Close())
		require.NoError(t, srv.Close())
	})
}

// laggingConn delays each read while isLagging is set.
type laggingConn struct {
	net.Conn
	isLagging *atomic.Bool
}

func (c laggingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.isLagging.Load() {
		time.Sleep(200 * time.Millisecond)
	}
	return n, err
}

// The first rejection makes the client move. The others arrive afterwards, and replacing the new connection would end
// all subscriptions once more.
func TestLateRejectionsOfAFormerLeaderKeepTheNewConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		var isLagging atomic.Bool
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			nc, err := nodes.Dial(ctx, network, addr)
			isToNewLeader := isLagging.Load()
			if err != nil || isToNewLeader {
				return nc, err
			}
			return laggingConn{nc, &isLagging}, nil
		}
		c := nodes.Client(t, eventstore.WithDialer(dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
		require.NoError(t, persistent.Create(ctx, c, "orders", "billing", persistent.DefaultSettings()))
		nodes.Elect(nodes.Followers()[0])
		isLagging.Store(true)

		var calls sync.WaitGroup
		for _, stream := range []string{"first", "late"} {
			time.Sleep(100 * time.Millisecond)
			calls.Go(func() {
				_, err := c.Append(ctx, stream, eventstore.Any, numbered(1))
				assert.NoError(t, err)
			})
		}
		worker, err := persistent.Join(ctx, c, persistent.Config{Stream: "orders", Group: "billing"})
		require.NoError(t, err)
		require.NoError(t, worker.Close())
		calls.Wait()
		time.Sleep(30 * time.Second)
		require.EqualValues(t, 1, c.Stats().Reconnects)
	})
}

// The client loses 10,000 connections, each with a call in flight. All calls succeed. At the end, the heap and the
// number of goroutines are those after the first thousand.
func TestTenThousandReconnectsLeaveNothingBehind(t *testing.T) {
	testenv.FullLaneOnly(t)
	synctest.Test(t, func(t *testing.T) {
		l := &line{Network: memnet.New()}
		srv, err := server.Start(server.Config{Listen: l.Listen})
		require.NoError(t, err)
		c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(l.Dial))
		require.NoError(t, err)
		var before int64
		var goroutines int
		const connections = 10_000
		for i := 1; i <= connections; i++ {
			answered := make(chan error, 1)
			go func() { answered <- c.Ping(t.Context()) }()
			l.cut()
			require.NoError(t, <-answered)
			if i != 1000 && i != connections {
				continue
			}
			// The reply may have come before the cut. Both measurements must include a connection.
			require.NoError(t, c.Ping(t.Context()))
			l.dialed = nil
			synctest.Wait()
			live := heap.Live()
			if i == 1000 {
				before, goroutines = live, runtime.NumGoroutine()
				continue
			}
			t.Logf("heap %d and %d bytes, %d goroutines", before, live, goroutines)
			require.Less(t, float64(live), 1.1*float64(before))
			require.LessOrEqual(t, runtime.NumGoroutine(), goroutines)
		}
		require.NoError(t, c.Close())
		require.NoError(t, srv.Close())
	})
}
