package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
)

// notLeading plays a node that is not the leader and names another node. asked counts the requests that need the
// leader.
func notLeading(leader string, asked *atomic.Int32) func(p *scripted.Peer) {
	info := &pb.LeaderInfo{HttpAddress: new("x"), HttpPort: proto.Int32(1)}
	if host, port, found := strings.Cut(leader, ":"); found {
		var n int32
		_, _ = fmt.Sscan(port, &n)
		info.ExternalTcpAddress, info.ExternalTcpPort = &host, &n
	}
	b, _ := proto.MarshalOptions{AllowPartial: true}.Marshal(info)
	return scripted.Identified(func(p *scripted.Peer) {
		for {
			f, err := p.Reader.Next()
			switch {
			case err != nil:
				return
			case f.Command == messages.Ping:
				p.Send(messages.Pong, f.ID, "")
			case f.Command == messages.HeartbeatRequest:
				p.Send(messages.HeartbeatResponse, f.ID, "")
			case f.Command == messages.WriteEvents || f.Command == messages.SubscribeToStream:
				asked.Add(1)
				reason := pb.NotHandled_NotLeader
				p.SendRequest(f.ID, messages.Of(messages.NotHandled, &pb.NotHandled{Reason: &reason, AdditionalInfo: b}))
			}
		}
	})
}

// A node that is not the leader names the leader. The client connects to the leader and repeats the call or the
// subscription there.
func TestClientFollowsTheLeaderHint(t *testing.T) {
	for name, ask := range map[string]func(ctx context.Context, c *eventstore.Client) error{
		"append": func(ctx context.Context, c *eventstore.Client) error {
			_, err := c.Append(ctx, "s", eventstore.Any, numbered(1))
			return err
		},
		"subscription": func(ctx context.Context, c *eventstore.Client) error {
			x, err := private.Session(c).Open(ctx, subscribe, window)
			if err == nil {
				err = x.Close()
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				srv, err := server.Start(server.Config{Listen: network.Listen})
				require.NoError(t, err)
				leader := strings.TrimPrefix(srv.URL(), "tcp://")
				var asked atomic.Int32
				scripted.ListenOn(t, network, "follower:1", notLeading(leader, &asked))
				c, err := eventstore.Connect(t.Context(), "tcp://admin:changeit@follower:1", eventstore.WithDialer(network.Dial))
				require.NoError(t, err)
				require.NoError(t, ask(t.Context(), c))
				require.Equal(t, leader, c.State().Addr)
				require.EqualValues(t, 1, asked.Load())
				time.Sleep(time.Second)
				require.EqualValues(t, 1, c.Stats().Reconnects)
				require.NoError(t, c.Close())
				require.NoError(t, srv.Close())
			})
		})
	}
}

// If a node names a wrong leader, the client makes no more attempts than the backoff allows. It keeps its connection in
// the meantime.
func TestWrongLeaderHintsDoNotLoop(t *testing.T) {
	for name, leader := range map[string]string{"a dead node": "dead:1", "itself": "follower:1", "no node": "", "the other follower": "second:1"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				var asked atomic.Int32
				var dialed []string
				var mu sync.Mutex
				scripted.ListenOn(t, network, "follower:1", notLeading(leader, &asked))
				scripted.ListenOn(t, network, "second:1", notLeading("follower:1", &asked))
				l := &line{Network: network}
				c, err := eventstore.Connect(t.Context(), "tcp://follower:1", eventstore.WithDialer(l.Dial), eventstore.WithHooks(dials(func(d eventstore.DialInfo) {
					mu.Lock()
					defer mu.Unlock()
					dialed = append(dialed, d.Addr)
				})))
				require.NoError(t, err)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				var wait sync.WaitGroup
				for range 20 {
					wait.Go(func() {
						_, err := c.Append(ctx, "s", eventstore.Any, numbered(1))
						if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, eventstore.ErrNotLeader) {
							t.Error(err)
						}
					})
				}
				wait.Wait()
				mu.Lock()
				defer mu.Unlock()
				t.Logf("%d dials in a minute", len(dialed))
				require.LessOrEqual(t, len(dialed), 40)
				require.Equal(t, eventstore.Connected, c.State().Phase)
				require.NoError(t, c.Ping(t.Context()))
				require.NoError(t, c.Close())
			})
		})
	}
}

// A client that prefers followers stays with a node that is not ready, as long as gossip reports it as a follower.
// After that it tries another follower, which sends it to the leader.
func TestClientStaysWithItsFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		c := p.connect(eventstore.WithPreference(cluster.Follower))
		at := c.State().Addr
		require.NotEqual(t, "n1:1113", at)
		host, _, _ := strings.Cut(at, ":")
		p.set(func(n map[string]*playedNode) { n[host].state = "Unknown" }) // but gossip still reports a follower
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		_, err := c.Append(ctx, "s", eventstore.Any, numbered(1))
		require.ErrorIs(t, err, eventstore.ErrNotReady)
		require.Equal(t, at, c.State().Addr)

		p.set(func(n map[string]*playedNode) {
			for _, n := range n {
				n.gossip = strings.Replace(n.gossip, "Slave "+host, "Unknown "+host, 1)
			}
		})
		_, err = c.Append(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, err)
		require.NotEqual(t, at, c.State().Addr, "the client tries another follower, and then the leader")
		require.Equal(t, "n1:1113", c.State().Addr)
	})
}

// Two nodes each report the other as the leader, and gossip may do so too. The client stays with its node until one of
// them leads. Before this was fixed, it connected to them in turn, and each time restarted all subscriptions.
func TestClientDoesNotSwitchBetweenFollowers(t *testing.T) {
	for name, gossip := range map[string]string{
		"gossip names the other": "Master n2, Slave n1",
		"gossip names no leader": "Slave n2, Slave n1",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := playNodes(t, "n1", "n2")
				p.elect("n1")
				c := p.connect()
				time.Sleep(time.Minute)
				p.set(func(n map[string]*playedNode) {
					n["n1"].state, n["n1"].hint, n["n1"].gossip = "Follower", "n2", gossip
					n["n2"].state, n["n2"].hint, n["n2"].gossip = "Follower", "n1", gossip
				})
				time.Sleep(time.Minute)
				require.Zero(t, c.Stats().Reconnects)
				require.Equal(t, "n1:1113", c.State().Addr)
				before := p.dials("n2:1113")
				time.Sleep(time.Minute)
				dials := p.dials("n2:1113") - before
				require.Greater(t, dials, 5, "the client continues to look for the leader")
				require.LessOrEqual(t, dials, 2*30, "not more often than the backoff allows, for the reported node and for that of gossip")

				p.set(func(n map[string]*playedNode) { n["n2"].state = "Leader" })
				time.Sleep(8500 * time.Millisecond)
				require.Equal(t, "n2:1113", c.State().Addr)
				require.EqualValues(t, 1, c.Stats().Reconnects)
			})
		})
	}
}

// A node reports a wrong leader faster than the others report the right one. After the wrong node has denied it, the
// client ignores this report.
func TestOutdatedGossipIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		c := p.connect()
		p.elect("n2")
		p.set(func(n map[string]*playedNode) {
			n["n1"].state, n["n1"].gossip = "Unknown", "Unknown n1, Slave n2, Master n3"
			n["n2"].slow, n["n3"].slow = 700*time.Millisecond, 700*time.Millisecond
		})
		time.Sleep(detectionTime + 8500*time.Millisecond)
		require.Equal(t, "n2:1113", c.State().Addr)
		require.EqualValues(t, 1, c.Stats().Reconnects)
	})
}

// The new leader reports itself before it accepts requests. The client connects to it only when it is ready.
func TestClientWaitsUntilTheNewLeaderIsReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		c := p.connect()
		p.elect("n2")
		p.set(func(n map[string]*playedNode) { n["n2"].state = "Unknown" })
		time.Sleep(20 * time.Second)
		require.Equal(t, "n1:1113", c.State().Addr)
		p.set(func(n map[string]*playedNode) { n["n2"].state = "Leader" })
		time.Sleep(8500 * time.Millisecond)
		require.Equal(t, "n2:1113", c.State().Addr)
	})
}

// A leader that does not reply to the leader check has not denied that it leads. The client connects to it after the
// gossip timeout.
func TestClientConnectsToABusyLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		c := p.connect()
		p.elect("n2")
		p.set(func(n map[string]*playedNode) { n["n2"].says = noReply })
		time.Sleep(detectionTime + time.Second + 10*time.Millisecond)
		require.Equal(t, "n2:1113", c.State().Addr)
	})
}

// The client looks for the leader because its node is not ready. Then this node is elected, and the client stays. It
// ignores the old leader, which was paused and still reports that it leads.
func TestClientStaysWithANodeThatIsElected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2")
		p.elect("n1")
		c := p.connect()
		p.set(func(n map[string]*playedNode) {
			n["n1"].state, n["n1"].gossip, n["n2"].gossip = "Unknown", "Unknown n1, Master n2 dead", ""
		})
		time.Sleep(detectionTime + time.Second) // the client looks for the leader
		p.set(func(n map[string]*playedNode) { n["n1"].state, n["n1"].gossip = "Leader", "Master n1, Master n2 dead" })
		time.Sleep(detectionTime)
		p.set(func(n map[string]*playedNode) {
			n["n1"].gossip, n["n2"].gossip, n["n2"].state = "Master n1, Master n2", "Master n1, Master n2", "Leader"
		})
		before := p.dials()
		time.Sleep(time.Minute)
		require.Equal(t, "n1:1113", c.State().Addr)
		require.Equal(t, before, p.dials())
	})
}

// A follower redirects the client to a frozen leader, and is then elected and stores the write. The dial of the old
// leader completes when that wakes up, and it still says that it leads.
func TestTheClientDoesNotLeaveTheNewLeaderForAFrozenOne(t *testing.T) {
	for name, write := range map[string]func(t *testing.T, c *eventstore.Client) error{
		"append": func(t *testing.T, c *eventstore.Client) error {
			_, err := c.Append(t.Context(), "s", 0, numbered(1))
			return err
		},
		"delete": func(t *testing.T, c *eventstore.Client) error {
			_, err := c.Delete(t.Context(), "s", 0)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dialect, err := server.ParseDialect("23.10")
				require.NoError(t, err)
				dialect.TLS = false
				nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
				frozen := nodes.Leader()
				successor := nodes.Followers()[0]
				_, err = nodes.ClientOf(t, frozen).Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)
				c := nodes.ClientOf(t, successor)
				time.Sleep(time.Second) // until each node has the event

				nodes.Pause(frozen)
				elected := make(chan struct{})
				time.AfterFunc(100*time.Millisecond, func() {
					defer close(elected)
					nodes.Partition(frozen) // so that it does not learn of the election at once
					nodes.Elect(successor)
				})
				require.NoError(t, write(t, c))
				<-elected

				time.Sleep(time.Second)
				nodes.Resume(frozen)
				time.Sleep(200 * time.Millisecond)
				require.Zero(t, c.Stats().Reconnects)
			})
		})
	}
}

// A node hashes the password for each call, and after a resignation all clients come at once.
func TestAResignationCostsFewCallsWithAPassword(t *testing.T) {
	onSecureGRPCCluster(t, func(t *testing.T, nodes *eventstoretest.ClusterServer) {
		counting, calls := countPasswords(t.Context())
		c := discoverAndAppend(counting, t, nodes)
		time.Sleep(6 * time.Second) // the call of that append has ended
		nodes.Elect(nodes.Followers()[0])
		calls.Store(0)
		require.NoError(t, appendWithin(t, c, time.Minute))
		t.Log(calls.Load(), "calls with a password")
		require.Positive(t, calls.Load())
		require.LessOrEqual(t, calls.Load(), int64(5))
	})
}

func TestAnAppendThatAFormerLeaderRefusesIsNotApplied(t *testing.T) {
	onSecureGRPCCluster(t, func(t *testing.T, nodes *eventstoretest.ClusterServer) {
		c := discoverAndAppend(t.Context(), t, nodes, eventstore.WithMaxAttempts(1))
		nodes.Elect(nodes.Followers()[0])
		err := appendWithin(t, c, time.Minute)
		require.ErrorIs(t, err, eventstore.ErrRetriesExhausted)
		require.False(t, eventstore.MaybeApplied(err), err)
	})
}

func TestAUserWhoMayOnlyWriteOutlastsAResignation(t *testing.T) {
	onSecureGRPCCluster(t, func(t *testing.T, nodes *eventstoretest.ClusterServer) {
		owner := nodes.Client(t)
		users, err := admin.New(targetOf(nodes), eventstore.WithDialer(nodes.Dial))
		require.NoError(t, err)
		require.NoError(t, users.CreateUser(t.Context(), admin.NewUser{Login: "sensor", FullName: "Sensor", Password: "secret"}))
		acl := &eventstore.ACL{Read: []string{"$admins"}, Write: []string{"sensor"}}
		require.NoError(t, owner.SetSystemSettings(t.Context(), eventstore.SystemSettings{UserStreams: acl}))
		c := discoverAndAppend(t.Context(), t, nodes, eventstore.WithCredentials("sensor", "secret"))
		for want := range int64(3) {
			nodes.Elect(nodes.Followers()[0])
			written, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
			require.NoError(t, err)
			require.EqualValues(t, want+1, written.Last)
		}
	})
}
