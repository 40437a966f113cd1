package gateway

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
)

func behindProxy(t *testing.T, test func(*world, *grpcproxy.Proxy)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, network: memnet.New()}
		w.startServer()
		p := grpcproxy.Start(t, w.network.Dial, "127.0.0.1:2113", grpcproxy.Strict)
		w.startGateway(Config{Target: "kurrentdb://proxy:2113?tls=false", Dial: p.Dial})
		test(w, p)
	})
}

func TestAppendsKeepTheirOrderAcrossCalls(t *testing.T) {
	t.Parallel()
	behindProxy(t, func(w *world, p *grpcproxy.Proxy) {
		delay := make(chan time.Duration, 100) // without a rule for the order, each call would overtake the one before
		for i := range cap(delay) {
			delay <- time.Duration(cap(delay)-i) * time.Millisecond
		}
		c := w.dial(admin)
		c.stores(appendOf("a", 1))
		p.OnCall(func(*grpcproxy.Call) { time.Sleep(<-delay) })
		var ids []messages.ID
		for range 40 {
			ids = append(ids, c.send(appendOf("a", 100_000)))
		}
		for i, id := range ids {
			require.EqualValues(w, i+1, c.appended(id).GetLastEventNumber())
		}
	})
}

// A TCP client repeats an append after a timeout without regard to later ones, but repeats all in order on a new connection.
func TestNoAppendOvertakesOneWhoseCallWasInterrupted(t *testing.T) {
	t.Parallel()
	behindProxy(t, func(w *world, p *grpcproxy.Proxy) {
		c := w.dial(admin)
		c.stores(appendOf("a", 1))
		synctest.Wait()
		call := p.Calls()[0]
		call.Silence()
		for range 8 { // the last ones wait for the next call
			c.send(appendOf("a", 100_000))
		}
		synctest.Wait()
		call.End(http.StatusBadGateway)
		c.expectEnd()
		last, err := w.connect(w.server.URL()).LastEvent(w.Context(), "a")
		require.NoError(w, err)
		require.Zero(w, last.Event.Number)
	})
}

func TestASubscriptionOfAClientOutlivesItsCalls(t *testing.T) {
	t.Parallel()
	behindProxy(t, func(w *world, _ *grpcproxy.Proxy) {
		c, direct := w.dial(admin), w.connect(w.server.URL())
		id := c.subscribe("a")
		time.AfterFunc(100*time.Second, func() {
			_, _ = direct.AppendOne(w.Context(), "a", eventstore.Any, eventstore.JSONEvent("t", 1))
		})
		c.expect(id, messages.StreamEventAppeared, nil)
	})
}
