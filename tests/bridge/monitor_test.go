package bridge_test

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
)

const (
	callGossip   = "Gossip/Read"
	callFeatures = "ServerFeatures/GetSupportedMethods"
)

// onGossip makes the proxy call rule for each call of gossip.
func onGossip(p *grpcproxy.Proxy, rule func(*grpcproxy.Call)) {
	p.OnCall(func(c *grpcproxy.Call) {
		if c.Method == callGossip {
			rule(c)
		}
	})
}

func slowly(*grpcproxy.Call) { time.Sleep(time.Second) }

// startReplacement starts another server with the stream a and its group g, and returns its HTTP address.
func (w *world) startReplacement(t *testing.T) string {
	t.Helper()
	addr := w.startAnother(t)
	c := connect(t, w.network, grpcTarget("http://"+addr))
	write(t, c, "a", 1)
	require.NoError(t, persistent.Create(t.Context(), c, "a", "g", persistent.DefaultSettings()))
	return addr
}

// Once the node is marked as unverified, no new call returns data or changes anything until a probe has verified it.
func TestNoCallOutrunsTheProbe(t *testing.T) {
	t.Parallel()
	for name, do := range operations {
		t.Run(name, func(t *testing.T) {
			on261(t, func(t *testing.T, w *world) {
				p := w.proxy(t, grpcproxy.Limits{})
				c := behind(t, p)
				_ = follow(t, c, subscription.Config{Stream: "other"})
				old := openCalls(p, callRead)[0]
				p.Route(w.startReplacement(t))
				var changed atomic.Bool
				p.OnCall(func(call *grpcproxy.Call) {
					switch {
					case call.Method == callGossip:
						slowly(call)
					case call.Method != callRead && call.Method != callFeatures && c.Stats().Reconnects == 0:
						changed.Store(true)
					}
				})
				old.End(http.StatusBadGateway)
				synctest.Wait()
				begun := time.Now()
				_ = do(within(t, time.Minute), c) // a change may fail with its connection
				require.GreaterOrEqual(t, time.Since(begun), time.Second)
				require.False(t, changed.Load(), "a change was sent before the new connection")
				require.NoError(t, c.Ping(t.Context()))
				require.EqualValues(t, 1, c.Stats().Reconnects)
			})
		})
	}
}

func TestAReplyOfAnUnverifiedNodeWaitsForTheProbe(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		p.Route(w.startReplacement(t))
		p.OnCall(func(call *grpcproxy.Call) {
			switch {
			case call.Method == callGossip:
				slowly(call)
			case call.Method == callRead && c.Stats().Reconnects == 0:
				p.Reload()
				time.Sleep(time.Millisecond)
			}
		})
		require.NoError(t, operations["read"](t.Context(), c))
		require.EqualValues(t, 1, c.Stats().Reconnects)
	})
}

func TestTheResetOfACallThatNobodyReadsMakesTheNodeUnverified(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		client := newPeer(t, p.Dial, scriptedAddr)
		client.send(1, messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: new("a"), ResolveLinkTos: new(false)}))
		old := openCalls(p, callRead)[0] // the bridge waits until the client reads the confirmation
		p.Route(w.startAnother(t))
		old.End(http.StatusBadGateway)
		time.Sleep(time.Second) // longer than the pause between two probes, and shorter than the ping interval
		_, err := client.frames.Next()
		require.ErrorContains(t, err, "replaced")
	})
}

func TestCallsWaitUntilTheFirstProbeSucceeds(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		write(t, w.tcp, "a", 1)
		p := w.proxy(t, grpcproxy.Limits{})
		onGossip(p, func(c *grpcproxy.Call) { c.End(http.StatusTooManyRequests) })
		c := behind(t, p)
		require.ErrorIs(t, operations["read"](within(t, time.Second), c), context.DeadlineExceeded)
		err := operations["delete"](within(t, 900*time.Millisecond), behind(t, p, es.WithMaxAttempts(1)))
		require.ErrorContains(t, err, "HTTP status 429")
		require.False(t, es.MaybeApplied(err), err)
		p.OnCall(nil)
		require.NoError(t, operations["read"](t.Context(), c))
		require.Zero(t, c.Stats().Reconnects)
	})
}

func TestARejectedProbeDoesNotVerifyTheNode(t *testing.T) {
	t.Parallel()
	for _, status := range []int{http.StatusForbidden, http.StatusInternalServerError} {
		on261(t, func(t *testing.T, w *world) {
			p := w.proxy(t, grpcproxy.Limits{})
			c := behind(t, p)
			refuse(p, status, 1000)
			p.Route(w.startReplacement(t))
			p.Reload()
			time.Sleep(25 * time.Second)
			require.Zero(t, c.Stats().Reconnects)
			p.OnCall(nil)
			require.NoError(t, operations["read"](t.Context(), c))
			require.EqualValues(t, 1, c.Stats().Reconnects)
		})
	}
}

func TestAProbeThatMakesTheNodeUnverifiedIsNotRepeatedWithoutAPause(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		limits grpcproxy.Limits
		status int   // of gossip
		most   int64 // probes in two seconds
	}{
		"gossip fails":          {status: http.StatusInternalServerError, most: 1},
		"GOAWAY with each call": {limits: grpcproxy.Limits{Calls: 1}, most: 10},
	} {
		t.Run(name, func(t *testing.T) {
			on261(t, func(t *testing.T, w *world) {
				write(t, w.tcp, "a", 1)
				p := w.proxy(t, test.limits)
				var probes atomic.Int64
				onGossip(p, func(c *grpcproxy.Call) {
					probes.Add(1)
					time.Sleep(time.Millisecond) // lets virtual time pass in a loop without a pause
					if test.status != 0 {
						c.End(test.status)
					}
				})
				c := behind(t, p)
				time.Sleep(2 * time.Second)
				require.LessOrEqual(t, probes.Load(), test.most)
				require.NoError(t, operations["read"](within(t, 100*time.Millisecond), c), "a call does not wait for the pause")
				require.Zero(t, c.Stats().Reconnects)
			})
		})
	}
}

func TestABusyClientNoticesAnotherServerWithoutASign(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		p.Route(w.startReplacement(t))
		for range 12 {
			require.NoError(t, operations["read"](t.Context(), c))
			time.Sleep(time.Second)
		}
		require.EqualValues(t, 1, c.Stats().Reconnects)
	})
}

func TestWithoutGossipAnOutageIsANewConnection(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		write(t, w.tcp, "a", 1)
		p := w.proxy(t, grpcproxy.Limits{})
		onGossip(p, func(c *grpcproxy.Call) { c.End(http.StatusNotFound) })
		c := behind(t, p)
		reconnects := func() int {
			p.Reload()
			synctest.Wait()
			require.NoError(t, operations["read"](t.Context(), c))
			return int(c.Stats().Reconnects)
		}
		require.Zero(t, reconnects())
		p.Route("nowhere:1")
		time.AfterFunc(time.Second, func() { p.Route(hostOf(w.server.HTTPURL())) })
		require.Equal(t, 1, reconnects())
		p.OnCall(nil)
		require.Equal(t, 2, reconnects(), "a node that begins to answer gossip may be another one")
	})
}
