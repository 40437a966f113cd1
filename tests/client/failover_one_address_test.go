package client_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

const balancerAddr = "127.0.0.1:7000"

// balanced is a cluster behind a load balancer, with a client that is connected to the first leader.
type balanced struct {
	*server.Cluster
	t      *testing.T
	client *eventstore.Client
	former int          // the first leader
	stuck  atomic.Bool  // the balancer leads only to the first leader
	detour atomic.Int64 // so many further connections lead to the first leader, and the others to the present one
	dials  atomic.Int64 // to the balancer
}

// advertisedDial is what happens to a dial of an address that a node advertises. nil leads to the balancer.
type advertisedDial func(ctx context.Context) error

func refusing(context.Context) error { return syscall.ECONNREFUSED }

func hanging(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// behindABalancer runs a test over both protocols.
func behindABalancer(t *testing.T, advertised advertisedDial, test func(t *testing.T, b *balanced)) {
	for _, target := range []string{"tcp://admin:changeit@%s", "kurrentdb://admin:changeit@%s?tls=false"} {
		t.Run(target[:3], func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, startBalanced(t, fmt.Sprintf(target, balancerAddr), advertised)) })
		})
	}
}

func startBalanced(t *testing.T, target string, advertised advertisedDial) *balanced {
	network := memnet.New()
	nodes, err := server.StartCluster(3, server.Config{Listen: network.Listen, Dialect: plain261()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, nodes.Close()) })
	require.NoError(t, nodes.WaitReady(t.Context()))
	time.Sleep(2 * time.Second) // until all nodes have the users
	b := &balanced{Cluster: nodes, t: t}
	b.former, _ = nodes.Leader()
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		if addr != balancerAddr && advertised != nil {
			return nil, advertised(ctx)
		}
		b.dials.Add(1)
		id, found := nodes.Leader()
		if !found || b.stuck.Load() || b.detour.Add(-1) >= 0 {
			id = b.former
		}
		address := nodes.HTTPURL(id)
		if target[:3] == "tcp" {
			address = nodes.NodeURL(id)
		}
		u, err := url.Parse(address)
		if err != nil {
			return nil, err
		}
		return network.Dial(ctx, "tcp", u.Host)
	}
	b.client, err = eventstore.Connect(t.Context(), target, eventstore.WithDialer(dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.client.Close()) })
	return b
}

// depose cuts the first leader off until there is another one. With heal, it is then a follower.
func (b *balanced) depose(heal bool) {
	require.NoError(b.t, b.Partition(b.former))
	time.Sleep(20 * time.Second)
	if heal {
		b.Heal()
		time.Sleep(10 * time.Second)
	}
}

func (b *balanced) within(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(b.t.Context(), d)
	b.t.Cleanup(cancel)
	return ctx
}

func (b *balanced) append(d time.Duration) error {
	_, err := b.client.AppendOne(b.within(d), "a", eventstore.Any, eventstore.JSONEvent("t", nil))
	return err
}

func TestAClientOnAFormerLeaderDialsItsTargetAgain(t *testing.T) {
	for name, advertised := range map[string]advertisedDial{
		"refusing": refusing, "hanging": hanging, "the balancer": nil,
		"unknown": func(context.Context) error { return &net.DNSError{Err: "no such host", IsNotFound: true} },
	} {
		t.Run(name, func(t *testing.T) {
			behindABalancer(t, advertised, func(t *testing.T, b *balanced) {
				b.depose(true)
				b.detour.Store(3)
				require.NoError(t, b.append(3*time.Second), "a dial may hang for 7 s")
				require.EqualValues(t, 1, b.client.Stats().Reconnects, "only the connection to the leader is used")
			})
		})
	}
}

func TestAClientLeavesAFormerLeaderThatStaysCutOff(t *testing.T) {
	behindABalancer(t, refusing, func(t *testing.T, b *balanced) {
		b.depose(false)
		require.NoError(t, b.append(10*time.Second))
	})
}

func TestReadsAndWorkersFindTheLeaderBehindOneAddress(t *testing.T) {
	t.Run("read", func(t *testing.T) {
		behindABalancer(t, hanging, func(t *testing.T, b *balanced) {
			require.NoError(t, b.append(time.Second))
			b.depose(true)
			_, err := b.client.ReadEvent(b.within(time.Second), "a", eventstore.Start, eventstore.RequireLeader(true))
			require.NoError(t, err)
		})
	})
	t.Run("worker", func(t *testing.T) {
		behindABalancer(t, hanging, func(t *testing.T, b *balanced) {
			require.NoError(t, persistent.Create(t.Context(), b.client, "a", "g", persistent.DefaultSettings()))
			worker, err := persistent.Join(t.Context(), b.client, persistent.Config{Stream: "a", Group: "g"})
			require.NoError(t, err)
			defer func() { require.NoError(t, worker.Close()) }()
			b.depose(true)
			_, err = worker.Recv(b.within(time.Minute))
			require.ErrorIs(t, err, context.DeadlineExceeded, "there is no event yet")
			require.EqualValues(t, 1, b.client.Stats().Reconnects)
			require.NoError(t, b.append(time.Second))
			_, err = worker.Recv(b.within(time.Minute))
			require.NoError(t, err)
		})
	})
}

func TestAClientKeepsItsFollowerWhileNoLeaderCanBeReached(t *testing.T) {
	for _, advertised := range []advertisedDial{refusing, hanging, nil} {
		behindABalancer(t, advertised, func(t *testing.T, b *balanced) {
			b.stuck.Store(true)
			b.depose(true)
			require.ErrorIs(t, b.append(time.Minute), eventstore.ErrNotLeader)
			require.Zero(t, b.client.Stats().Reconnects)
			require.Less(t, b.dials.Load(), int64(70), "the pauses grow")
			b.stuck.Store(false)
			require.NoError(t, b.append(10*time.Second))
		})
	}
}

func TestMembersThatAllAdvertiseOneAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "a", "b")
		var leader atomic.Value
		elect := func(name string) {
			p.elect(name)
			leader.Store(name)
			p.set(func(nodes map[string]*playedNode) {
				for _, n := range nodes {
					n.hint, n.gossip = "service", "Leader service, Follower service"
				}
			})
		}
		elect("a")
		c := p.connect(eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			return p.Dial(ctx, network, strings.Replace(addr, "service", leader.Load().(string), 1))
		}))
		elect("b")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.AppendOne(ctx, "s", eventstore.Any, eventstore.JSONEvent("t", nil))
		require.NoError(t, err)
	})
}

func TestASingleNodeThatIsNotReadyIsNotDialledAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		var dials atomic.Int64
		c := srv.Client(t, eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			dials.Add(1)
			return srv.Dial(ctx, network, addr)
		}))
		ready := time.Now().Add(time.Minute)
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if (f.Command == messages.WriteEvents || f.Command == messages.ReadEvent) && time.Now().Before(ready) {
				return eventstoretest.NotReady()
			}
			return eventstoretest.Pass
		})
		_, err := c.AppendOne(t.Context(), "a", eventstore.Any, eventstore.JSONEvent("t", nil))
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, dials.Load())
	})
}
