package client_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
)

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
