package client_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// leaderLoss is a way in which a cluster loses its leader.
type leaderLoss struct {
	name   string
	apply  func(n1 *playedNode)
	silent bool // the connection stays open, so that the client notices the loss only by heartbeats
	known  bool // the other nodes know at once that the leader is dead
}

var leaderLosses = []leaderLoss{
	{name: "killed", known: true, apply: nil},
	{name: "paused", apply: func(n *playedNode) { n.paused = true }, silent: true},
	{name: "partitioned away", apply: func(n *playedNode) { n.paused, n.away = true, true }, silent: true},
	{name: "steps down", apply: func(n *playedNode) { n.state, n.gossip = "Unknown", "Unknown n1, Slave n2 dead, Slave n3 dead" }},
	{name: "follows", apply: func(n *playedNode) { n.state, n.hint, n.gossip = "Follower", "n1", "Slave n1, Slave n2, Slave n3" }},
}

// detectionTime is the sum of the interval and the timeout of heartbeats. After this time the client notices that a
// server is silent.
const detectionTime = 3500 * time.Millisecond

// outage has the effects of a lost leader. The times begin when the new leader reports itself and the client can have
// noticed the loss.
type outage struct {
	first     time.Duration // until the first call succeeds
	slowest   time.Duration // until each caller has succeeded
	followed  time.Duration // until the first event of a subscription, whose client also makes the calls
	delivered time.Duration // until the first message of a consumer, whose client does nothing else
	dials     int           // attempts to connect, also for gossip
}

// serving has the times of successful calls, or of received events.
type serving struct{ times []time.Time }

func (s *serving) served() { s.times = append(s.times, time.Now()) }

// after returns the time from the given moment to the next success. Successes before the loss do not count.
func (s *serving) after(t *testing.T, lost, from time.Time) time.Duration {
	t.Helper()
	i := slices.IndexFunc(s.times, func(at time.Time) bool { return at.After(lost) && !at.Before(from) })
	require.GreaterOrEqual(t, i, 0, "there was no success after the loss")
	return s.times[i].Sub(from)
}

// playFunc is playNodes or playSecureNodes.
type playFunc func(t *testing.T, names ...string) *nodes

// measureOutage lets the cluster lose its leader n1 and elect n2 after some time. Meanwhile two clients make calls,
// subscribe and consume. The gossip of the other nodes is outdated: it names the old leader, which may be reported as
// alive, and one node learns of the new leader a second later.
func measureOutage(t *testing.T, play playFunc, rng *rand.Rand, way leaderLoss, opts ...eventstore.Option) (o outage) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := play(t, "n1", "n2", "n3")
		p.elect("n1")
		p.write()
		c, other := p.connect(opts...), p.connect(opts...)
		require.Equal(t, "n1:1113", c.State().Addr)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var calls sync.WaitGroup
		callers, subscriber, member := make([]serving, 3), serving{}, serving{}
		calls.Go(func() { subscriber.follow(ctx, t, c) })
		calls.Go(func() { member.join(ctx, t, other) })
		for i := range callers {
			calls.Go(func() {
				for ctx.Err() == nil {
					if _, err := c.Append(ctx, "s", eventstore.Any, numbered(1)); err == nil {
						callers[i].served()
					} else if !errors.Is(err, context.Canceled) {
						t.Error(err)
						return
					}
					time.Sleep(50 * time.Millisecond)
				}
			})
		}
		time.Sleep(15 * time.Second)

		lost, dials := time.Now(), p.dials()
		if way.apply == nil {
			p.kill("n1")
		} else {
			p.set(func(n map[string]*playedNode) { way.apply(n["n1"]) })
		}
		if way.known {
			time.Sleep(time.Duration(rng.Int64N(int64(300 * time.Millisecond))))
			p.set(func(n map[string]*playedNode) {
				n["n2"].gossip, n["n3"].gossip = "Slave n3, Slave n2, Master n1 dead", "Slave n3, Slave n2, Master n1 dead"
			})
		}
		time.Sleep(time.Duration(float64(100*time.Millisecond) * rng.ExpFloat64() * float64(int(1)<<rng.IntN(10)))) // up to minutes
		from := time.Now()
		p.set(func(n map[string]*playedNode) {
			n["n2"].state, n["n2"].gossip = "Leader", "Slave n3, Master n2, Master n1 dead"
		})
		time.Sleep(time.Duration(rng.Int64N(int64(1100 * time.Millisecond))))
		p.set(func(n map[string]*playedNode) {
			n["n3"].hint, n["n3"].gossip = "n2", "Slave n3, Master n2, Master n1 dead"
		})
		time.Sleep(15 * time.Second)
		stop()
		calls.Wait()
		require.Equal(t, "n2:1113", c.State().Addr)
		require.Equal(t, "n2:1113", other.State().Addr)

		if noticed := lost.Add(detectionTime); way.silent && noticed.After(from) {
			from = noticed
		}
		o = outage{
			first: time.Hour, followed: subscriber.after(t, lost, from), delivered: member.after(t, lost, from), dials: p.dials() - dials,
		}
		for i := range callers {
			d := callers[i].after(t, lost, from)
			o.first, o.slowest = min(o.first, d), max(o.slowest, d)
		}
	})
	return o
}

// follow reads the events of a subscription, which must not have gaps.
func (s *serving) follow(ctx context.Context, t *testing.T, c *eventstore.Client) {
	sub, err := subscription.Open(ctx, c, subscription.Config{Stream: "s"})
	if err != nil {
		t.Error(err)
		return
	}
	defer sub.Close() //nolint:errcheck // it has ended
	for next := int64(0); ; next++ {
		e, err := sub.Recv(ctx)
		switch {
		case errors.Is(err, context.Canceled):
			return
		case err != nil:
			t.Error(err)
			return
		case e.Event.Number != next:
			t.Errorf("got event %d, want %d", e.Event.Number, next)
			return
		}
		s.served()
	}
}

// join consumes the messages of a group.
func (s *serving) join(ctx context.Context, t *testing.T, c *eventstore.Client) {
	g, err := persistent.Join(ctx, c, persistent.Config{Stream: "s", Group: "g"})
	if err != nil {
		t.Error(err)
		return
	}
	defer g.Close() //nolint:errcheck,contextcheck // it has ended
	for {
		m, err := g.Recv(ctx)
		if err == nil {
			err = g.Ack(ctx, m)
		}
		switch {
		case errors.Is(err, context.Canceled):
			return
		case errors.Is(err, persistent.ErrStale):
			continue
		case err != nil:
			t.Error(err)
			return
		}
		s.served()
	}
}

// After a lost leader, calls, subscriptions and consumers succeed again within one gossip timeout and the longest pause
// of the backoff. The time begins when the new leader reports itself and the client can have noticed the loss. This
// also holds for a client that makes no calls. A subscription can need a second pause.
func TestTimeToServeAgain(t *testing.T) {
	const defaultWait = 7500 * time.Millisecond // 5 s, and a half of it as jitter
	short := []eventstore.Option{
		eventstore.WithBackoff(func() backoff.BackOff { return backoff.NewConstantBackOff(500 * time.Millisecond) }),
	}
	for name, tt := range map[string]struct {
		play    playFunc
		opts    []eventstore.Option
		longest time.Duration
	}{
		"by default":               {playNodes, nil, defaultWait},
		"with short waits":         {playNodes, short, 500 * time.Millisecond},
		"with TLS":                 {playSecureNodes, nil, defaultWait},
		"with TLS and short waits": {playSecureNodes, short, 500*time.Millisecond + longestGossipPause},
	} {
		for _, way := range leaderLosses {
			t.Run(name+", "+way.name, func(t *testing.T) {
				var worst outage
				for seed := range faultnet.Seeds(t, testenv.ByLane(1, 5)) {
					o := measureOutage(t, tt.play, rand.New(rand.NewPCG(seed, 1)), way, tt.opts...)
					bound := time.Second + tt.longest
					require.LessOrEqual(t, o.slowest, bound, "a call, seed %d", seed)
					// A read first asks whether the leader takes appends. If that question times out during one of its own pauses, the
					// read pauses too, so two pauses can follow each other.
					require.LessOrEqual(t, o.followed, bound+tt.longest, "the subscription, seed %d", seed)
					require.LessOrEqual(t, o.delivered, bound, "the consumer, seed %d", seed)
					worst = outage{
						first: max(worst.first, o.first), slowest: max(worst.slowest, o.slowest), dials: max(worst.dials, o.dials),
						followed: max(worst.followed, o.followed), delivered: max(worst.delivered, o.delivered),
					}
				}
				t.Logf("at worst: first call %v, slowest call %v, subscription %v, consumer %v, %d dials",
					worst.first, worst.slowest, worst.followed, worst.delivered, worst.dials)
			})
		}
	}
}

// A node accepts connections but does not reply, or does not accept them. While the client still tries it, gossip names
// another leader. The client then connects to that one.
func TestClientLeavesANodeThatHangs(t *testing.T) {
	for name, hang := range map[string]func(n *playedNode){
		"paused": func(n *playedNode) { n.paused = true },
		"away":   func(n *playedNode) { n.away = true },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := playNodes(t, "n1", "n2", "n3")
				p.elect("n1")
				p.set(func(n map[string]*playedNode) { hang(n["n1"]) })
				begun := time.Now()
				time.AfterFunc(1500*time.Millisecond, func() {
					p.set(func(n map[string]*playedNode) { // n3 does not know it yet
						n["n2"].state, n["n2"].gossip = "Leader", "Slave n3, Master n2, Master n1 dead"
					})
				})
				c := p.connect()
				require.Equal(t, "n2:1113", c.State().Addr)
				require.LessOrEqual(t, time.Since(begun), 3500*time.Millisecond)
				require.Equal(t, 1, p.dials("n1:1113"), "the first attempt lasts until another node leads")
			})
		})
	}
}

// The leader works, but this client cannot reach it. The client uses a follower for the calls that a follower can
// handle, and connects to the leader as soon as possible.
func TestAnUnreachableLeaderIsReplacedByAFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		p.set(func(n map[string]*playedNode) { n["n1"].away = true })
		c := p.connect()
		require.Contains(t, []string{"n2:1113", "n3:1113"}, c.State().Addr)
		require.NoError(t, c.Ping(t.Context()))
		time.AfterFunc(time.Minute, func() { p.set(func(n map[string]*playedNode) { n["n1"].away = false }) })
		_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, err)
		require.Equal(t, "n1:1113", c.State().Addr)
	})
}

// A new cluster has no users until its first leader has created them. Until then, the client ignores the replies
// NotAuthenticated and NotReady.
func TestConnectWaitsForANewCluster(t *testing.T) {
	for _, elected := range []time.Duration{time.Second, 8 * time.Second, time.Minute} {
		for _, authenticate := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				p := playNodes(t, "n1", "n2", "n3")
				p.set(func(nodes map[string]*playedNode) {
					for _, n := range nodes {
						n.state, n.unknown, n.gossip = "Unknown", true, "Unknown n1, Unknown n2, Unknown n3"
					}
				})
				time.AfterFunc(elected, func() {
					p.elect("n2")
					time.AfterFunc(240*time.Millisecond, func() { // as on a recorded cluster
						p.set(func(nodes map[string]*playedNode) {
							for _, n := range nodes {
								n.unknown = false
							}
						})
					})
				})
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				opts := []eventstore.Option{eventstore.WithDialer(p.Dial)}
				if authenticate {
					opts = append(opts, eventstore.WithAuthenticate())
				}
				begun := time.Now()
				c, err := eventstore.Connect(ctx, p.target(), opts...)
				require.NoError(t, err)
				_, err = c.Append(ctx, "s", eventstore.Any, numbered(1))
				require.NoError(t, err)
				require.LessOrEqual(t, time.Since(begun), elected+10*time.Second)
				require.Equal(t, "n2:1113", c.State().Addr)
				require.NoError(t, c.Close())
			})
		}
	}
}

// After a reconnect, the client also waits for a single node that is not ready. It waits longer than the 3 s for
// rejected credentials.
func TestClientWaitsForANodeThatStartsSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1")
		p.elect("n1")
		c, err := eventstore.Connect(t.Context(), "tcp://admin:changeit@n1:1113", eventstore.WithDialer(p.Dial))
		require.NoError(t, err)
		time.Sleep(time.Minute)
		p.set(func(n map[string]*playedNode) { n["n1"].state, n["n1"].unknown = "Unknown", true })
		p.cut("n1")
		time.AfterFunc(30*time.Second, func() {
			p.set(func(n map[string]*playedNode) { n["n1"].state, n["n1"].unknown = "Leader", false })
		})
		begun := time.Now()
		_, err = c.Append(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, err)
		require.LessOrEqual(t, time.Since(begun), 40*time.Second)
		require.NoError(t, c.Close())
	})
}

// With wrong credentials for a cluster, Connect fails after 3 s.
func TestWrongCredentialsForACluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		p.set(func(nodes map[string]*playedNode) {
			for _, n := range nodes {
				n.unknown = true // for all logins
			}
		})
		begun := time.Now()
		_, err := eventstore.Connect(t.Context(), p.target(), eventstore.WithDialer(p.Dial), eventstore.WithAuthenticate())
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		require.Equal(t, 3*time.Second, time.Since(begun))
		c := p.connect()
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrNotAuthenticated)
	})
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

// The client translates the addresses from gossip and those that nodes report as the leader. It does not connect to an
// address for which the function returns an error.
func TestAdvertisedAddressesAreTranslated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		inside := func(n map[string]*playedNode) { // the nodes advertise other names
			for _, n := range n {
				n.gossip, n.hint = "Master in1, Slave in2, Slave in3", "in1"
			}
		}
		p.set(inside)
		var refused atomic.Value
		refused.Store("")
		translate := eventstore.WithAddressTranslation(func(addr string) (string, error) {
			if addr == refused.Load() || !strings.HasPrefix(addr, "in") {
				return "", errors.New("not one of ours")
			}
			return strings.TrimPrefix(addr, "i"), nil
		})
		c := p.connect(translate)
		require.Equal(t, "in1:1113", c.State().Addr, "State has the advertised address")
		require.NoError(t, c.Ping(t.Context()))
		require.Equal(t, 1, p.dials("n1:1113"))

		// The address of a single node is not translated, but that of the leader, which the node reports, is.
		d, err := eventstore.Connect(t.Context(), "tcp://n2:1113", eventstore.WithDialer(p.Dial), translate)
		require.NoError(t, err)
		_, err = d.Append(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, err)
		require.Equal(t, "in1:1113", d.State().Addr)
		require.NoError(t, d.Close())

		refused.Store("in1:1113")
		before := p.dials("n1:1113", "in1:1113")
		e := p.connect(translate)
		require.Contains(t, []string{"in2:1113", "in3:1113"}, e.State().Addr)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		_, err = e.Append(ctx, "s", eventstore.Any, numbered(1))
		require.ErrorIs(t, err, eventstore.ErrNotLeader)
		require.Equal(t, before, p.dials("n1:1113", "in1:1113"), "the client does not connect to the refused address")

		refused.Store("")
		p.set(func(n map[string]*playedNode) { n["n3"].dead = true })
		ctx, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = eventstore.Connect(ctx, "gossip://n1", eventstore.WithDialer(p.Dial),
			eventstore.WithAddressTranslation(func(string) (string, error) { return "n3:1113", nil }))
		require.ErrorContains(t, err, "connect to in1:1113")
		require.ErrorContains(t, err, "(translated to n3:1113)")
		ctx, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = eventstore.Connect(ctx, "gossip://n1", eventstore.WithDialer(p.Dial), eventstore.WithAddressTranslation(nil))
		require.ErrorContains(t, err, "WithAddressTranslation: the function is nil")
	})
}

// The client calls the function of WithLookup before each attempt to find the cluster.
func TestWithLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2", "n3")
		p.elect("n2")
		asked := 0
		c, err := eventstore.Connect(t.Context(), "discover://admin:changeit@cluster.example", eventstore.WithDialer(p.Dial), eventstore.WithLookup(
			func(_ context.Context, host string) ([]string, error) {
				require.Equal(t, "cluster.example", host)
				if asked++; asked < 4 {
					return nil, errors.New("not yet")
				}
				return []string{"n1", "n3"}, nil
			}, nil))
		require.NoError(t, err)
		require.Equal(t, 4, asked)
		require.Equal(t, "n2:1113", c.State().Addr)
		require.NoError(t, c.Close())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = eventstore.Connect(ctx, "discover://cluster.example", eventstore.WithDialer(p.Dial), eventstore.WithLookup(nil, nil))
		require.ErrorContains(t, err, "WithLookup: the host function is nil")
	})
}

// minute is a backoff that is longer than the tests.
func minute() backoff.BackOff { return backoff.NewConstantBackOff(time.Minute) }

// A call pauses because the server is not ready. On a new connection the client sends the call at once, because the
// server may be another one or may have restarted. Before this was fixed, the call waited for the whole pause.
func TestNewConnectionEndsThePauseOfACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1")
		p.elect("n1")
		c := p.connect(eventstore.WithBackoff(minute))
		time.Sleep(time.Minute)
		p.set(func(n map[string]*playedNode) { n["n1"].state = "Unknown" })
		begun := time.Now()
		time.AfterFunc(time.Second, func() {
			p.set(func(n map[string]*playedNode) { n["n1"].state = "Leader" })
			p.cut("n1")
		})
		var opening sync.WaitGroup
		opening.Go(func() {
			_, err := private.Session(c).Open(t.Context(), messages.Raw(messages.ConnectToPersistentSubscription, nil), window)
			if err != nil {
				t.Error(err)
			}
			if waited := time.Since(begun); waited != time.Second {
				t.Errorf("the exchange was opened after %v", waited)
			}
		})
		pending := c.AppendAsync(t.Context(), "s", eventstore.Any, numbered(1))
		_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
		require.NoError(t, err)
		_, err = pending.Wait(t.Context())
		require.NoError(t, err)
		require.Equal(t, time.Second, time.Since(begun))
		opening.Wait()
	})
}

// Close also ends the pause of an exchange that is being opened.
func TestCloseEndsThePauseOfACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1")
		p.elect("n1")
		c := p.connect(eventstore.WithBackoff(minute))
		p.set(func(n map[string]*playedNode) { n["n1"].state = "Unknown" })
		begun := time.Now()
		time.AfterFunc(time.Second, func() { _ = c.Close() })
		_, err := private.Session(c).Open(t.Context(), messages.Raw(messages.ConnectToPersistentSubscription, nil), window)
		require.ErrorIs(t, err, eventstore.ErrClosed)
		require.Equal(t, time.Second, time.Since(begun))
	})
}

// A node that is not the leader refuses several calls. After the first rejection the client connects to the leader. The
// other rejections arrive later on the old connection, and their calls are repeated without a pause.
func TestRejectionOnTheOldConnectionCausesNoPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1", "n2")
		p.elect("n1")
		p.set(func(n map[string]*playedNode) { n["n2"].late = 50 * time.Millisecond })
		c, err := eventstore.Connect(t.Context(), "tcp://n2", eventstore.WithDialer(p.Dial), eventstore.WithBackoff(minute))
		require.NoError(t, err)
		begun := time.Now()
		var calls sync.WaitGroup
		for range 5 {
			calls.Go(func() {
				_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
				if err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		require.LessOrEqual(t, time.Since(begun), 300*time.Millisecond)
		require.Equal(t, "n1:1113", c.State().Addr)
		require.NoError(t, c.Close())
	})
}

// The certificate of a node must be valid for its advertised host, not for the translated one.
func TestTLSToATranslatedMember(t *testing.T) {
	keys, trust, _ := certificate(t)
	srv, err := server.Start(server.Config{Secure: "127.0.0.1:0", TLS: keys})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()
	where := strings.TrimPrefix(srv.SecureURL(), "tls://")
	_, port, _ := strings.Cut(where, ":")
	for host, fits := range map[string]bool{"example.com": true, "example.org": false} {
		seed := gossipOf(t, func() string {
			return fmt.Sprintf(`{"members":[{"state":"Leader","isAlive":true,"externalTcpIp":%q,"externalSecureTcpPort":%s}]}`, host, port)
		})
		c, err := eventstore.Connect(t.Context(), "gossip://"+seed+"?gossip=http", eventstore.WithTLS(trust),
			eventstore.WithAddressTranslation(func(string) (string, error) { return where, nil }))
		if !fits {
			require.ErrorIs(t, err, eventstore.ErrRefused)
			require.ErrorContains(t, err, "not accepted for example.org")
			continue
		}
		require.NoError(t, err)
		require.Equal(t, "example.com:"+port, c.State().Addr)
		require.NoError(t, c.Ping(t.Context()))
		require.NoError(t, c.Close())
	}
}
