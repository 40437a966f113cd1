package client_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// The counts are the means of a fleet, from the fault until each client has appended.
func TestAFailoverCostsFewHandshakes(t *testing.T) {
	resign := func(l *secureLink) { l.nodes.Elect(l.nodes.Followers()[0]) }
	kill := func(l *secureLink) { l.nodes.Kill(l.nodes.Leader()) }
	electLate := func(l *secureLink) {
		leader := l.nodes.Leader()
		l.nodes.Partition(l.nodes.Followers()[0])
		time.AfterFunc(5*time.Second, l.nodes.Heal)
		l.nodes.Kill(leader)
	}
	for name, tt := range map[string]struct {
		fault         func(*secureLink)
		handshakeTime time.Duration
		limit         float64
	}{
		"resignation":             {resign, 0, 2},
		"resignation, busy nodes": {resign, 2500 * time.Millisecond, 2},
		"crash, busy nodes":       {kill, 2500 * time.Millisecond, 3.5},
		"long election":           {electLate, 0, 12},
	} {
		t.Run(name, func(t *testing.T) {
			overSecureLinks(t, func(t *testing.T, l *secureLink) {
				fleet := make([]*eventstore.Client, 12)
				for i := range fleet {
					fleet[i] = l.nodes.Client(t, eventstore.WithDialer(l.dial))
				}
				time.Sleep(5 * time.Second) // each has made a leader check
				l.handshakes.Store(0)
				l.handshakeTime.Store(int64(tt.handshakeTime))
				tt.fault(l)
				var appends sync.WaitGroup
				for _, c := range fleet {
					appends.Go(func() { assert.NoError(t, appendWithin(t, c, time.Minute)) })
				}
				appends.Wait()
				mean := float64(l.handshakes.Load()) / float64(len(fleet))
				t.Logf("%.1f handshakes for each client", mean)
				require.LessOrEqual(t, mean, tt.limit)
			})
		})
	}
}

// n2 becomes the leader, but the client's node n1 does not lead it there.
func TestGossipStandsInForTheOwnNode(t *testing.T) {
	const atOnce = 500 * time.Millisecond
	const afterPause = longestGossipPause + time.Millisecond
	cutOff := func(n map[string]*playedNode) { n["n1"].state, n["n1"].gossip = "Unknown", "Unknown n1, Slave n2 dead" }
	giveUpSoon := eventstore.WithBackoff(func() backoff.BackOff {
		return backoff.NewExponentialBackOff(backoff.WithMaxInterval(time.Second), backoff.WithMaxElapsedTime(3*time.Second))
	})
	for name, tt := range map[string]struct {
		spoil    func(n map[string]*playedNode)
		settings string
		opts     []eventstore.Option
		limit    time.Duration
	}{
		"cut off":                      {spoil: cutOff, limit: afterPause},
		"cut off, long backoff":        {spoil: cutOff, opts: []eventstore.Option{eventstore.WithBackoff(minute)}, limit: afterPause},
		"cut off, short gossipTimeout": {spoil: cutOff, settings: "&gossipTimeout=200ms", limit: 901 * time.Millisecond},
		"cut off, few attempts":        {spoil: cutOff, settings: "&maxAttempts=3", limit: atOnce},
		"cut off, backoff that ends":   {spoil: cutOff, opts: []eventstore.Option{giveUpSoon}, limit: atOnce},
		"redirect without an address":  {spoil: func(n map[string]*playedNode) { n["n1"].hint = "" }, limit: atOnce},
		"redirect that is refused":     {spoil: func(n map[string]*playedNode) { n["n1"].hint = "inside" }, limit: atOnce},
		"redirect that hangs": {
			spoil: func(n map[string]*playedNode) { n["n1"].hint, n["n3"].away = "n3", true }, limit: afterPause + atOnce,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := playSecureNodes(t, "n1", "n2", "n3")
				p.elect("n1")
				c, err := eventstore.Connect(t.Context(), p.target()+tt.settings, append(tt.opts, eventstore.WithDialer(p.Dial))...)
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				time.Sleep(5 * time.Second)
				p.elect("n2")
				p.set(tt.spoil)
				require.NoError(t, appendWithin(t, c, tt.limit))
			})
		})
	}
}

// A follower that is cut off is not ready for a while, and then names its old leader again. That is long dead, and the
// leader of another cluster has its address.
func TestARedirectAfterNotReadyLeadsIntoNoOtherCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playSecureNodes(t, "n1", "n2")
		p.set(func(n map[string]*playedNode) {
			n["n1"].state = "Leader"
			n["n2"].state, n["n2"].hint, n["n2"].gossip = "Unknown", "n1", "Slave n2, Master n1 dead"
		})
		c := p.connect()
		time.AfterFunc(2*time.Second, func() { p.set(func(n map[string]*playedNode) { n["n2"].state = "Follower" }) })
		require.ErrorIs(t, appendWithin(t, c, 30*time.Second), eventstore.ErrNotLeader)
		require.Equal(t, "n2:1113", c.State().Addr)
	})
}

func TestAClientWithoutCallsLearnsOfTheLeaderFromItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playSecureNodes(t, "n1", "n2", "n3")
		p.elect("n1")
		c := p.connect()
		time.Sleep(5 * time.Second)
		before := p.dials()
		p.elect("n2")
		time.Sleep(detectionTime)
		require.Equal(t, "n2:1113", c.State().Addr)
		require.Equal(t, before+1, p.dials())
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
