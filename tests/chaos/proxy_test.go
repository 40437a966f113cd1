package chaos_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// proxyFaults has what a proxy can do to a call that is open.
var proxyFaults = []func(*grpcproxy.Proxy, *grpcproxy.Call){
	func(_ *grpcproxy.Proxy, c *grpcproxy.Call) { c.End(http.StatusGatewayTimeout) },
	func(_ *grpcproxy.Proxy, c *grpcproxy.Call) { c.End(http.StatusBadGateway) },
	func(_ *grpcproxy.Proxy, c *grpcproxy.Call) { c.Silence() },
	func(_ *grpcproxy.Proxy, c *grpcproxy.Call) { c.DropReplies() },
	func(p *grpcproxy.Proxy, _ *grpcproxy.Call) { p.Reload() },
	func(p *grpcproxy.Proxy, _ *grpcproxy.Call) { p.Crash() },
}

// proxyFaultTime is how long a proxy has faults.
const proxyFaultTime = time.Minute

// behindFaultyProxy returns a client behind a proxy that refuses some calls, and has a fault during others.
func behindFaultyProxy(t *testing.T, srv *eventstoretest.Server, seed uint64, opts ...eventstore.Option) *eventstore.Client {
	t.Helper()
	_, addr, _ := strings.Cut(srv.GRPCURL(), "@") // so that Server.Cut cuts the connections from the proxy to the server
	addr, _, _ = strings.Cut(addr, "?")
	p := grpcproxy.Start(t, srv.Dial, addr, grpcproxy.Strict)
	c, err := eventstore.Connect(t.Context(), "kurrentdb://admin:changeit@proxy:2113?tls=false", append(opts, eventstore.WithDialer(p.Dial))...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	var mu sync.Mutex // guards r
	r, end := rand.New(rand.NewPCG(seed, 1)), time.Now().Add(proxyFaultTime)
	p.OnCall(func(call *grpcproxy.Call) {
		mu.Lock()
		defer mu.Unlock()
		switch n, fault := r.IntN(100), proxyFaults[r.IntN(len(proxyFaults))]; {
		case time.Now().After(end):
		case n < 6:
			call.End([]int{http.StatusTooManyRequests, http.StatusServiceUnavailable}[n%2])
		case n < 12:
			fault(p, call)
		case n < 60 && (call.Method == "Streams/BatchAppend" || call.Method == "PersistentSubscriptions/Read"), n < 25:
			time.AfterFunc(upTo(r, 5*time.Second), func() { fault(p, call) })
		}
	})
	return c
}

func TestOperationsBehindAProxyAreLinearizable(t *testing.T) {
	for seed := range faultnet.Seeds(t, 4) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			p, clients := newPlan(seed), uint64(0)
			h, trace := p.run(t, func(t *testing.T, srv *eventstoretest.Server, opts ...eventstore.Option) client {
				t.Helper()
				clients++
				return behindFaultyProxy(t, srv, seed<<8|clients, opts...)
			})
			if wrong := h.check(); wrong != "" {
				failRun(t, seed, wrong, p, trace)
			}
		})
	}
}

// Pending appends are stored once and in order. Each subscription gets each event once, and a worker at least once.
func TestEventsPassAFaultyProxy(t *testing.T) {
	const rounds, pending = 40, 5
	for seed := range faultnet.Seeds(t, testenv.ByLane(1, 4)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dialect := []server.Dialect{server.Dialect2310(), server.Dialect261()}[seed%2]
				dialect.TLS = false
				srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
				settings := persistent.DefaultSettings()
				settings.MaxRetries = 1000
				require.NoError(t, persistent.Create(t.Context(), srv.Client(t), stream, "g", settings))
				c := behindFaultyProxy(t, srv, seed, eventstore.WithMaxAttempts(1000))
				var readers sync.WaitGroup
				defer readers.Wait()
				for _, cfg := range []subscription.Config{
					{Stream: stream}, {Stream: eventstore.AllStreams}, {Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix(stream)},
				} {
					readers.Go(func() { assert.NoError(t, expectInOrder(t, c, cfg, rounds*pending), repeat(t, seed)) })
				}
				readers.Go(func() { assert.NoError(t, expectAll(t, c, rounds*pending), repeat(t, seed)) })
				for round := range rounds {
					var all []*eventstore.PendingWrite
					for i := range pending {
						event := eventstore.EventData{Type: strconv.Itoa(round*pending + i), Data: make([]byte, 10_000)}
						all = append(all, c.AppendAsync(t.Context(), stream, eventstore.Any, []eventstore.EventData{event}))
						time.Sleep(200 * time.Millisecond)
					}
					for i, w := range all {
						result, err := w.Wait(t.Context())
						require.NoError(t, err, repeat(t, seed))
						require.EqualValues(t, round*pending+i, result.Last, repeat(t, seed))
					}
				}
			})
		})
	}
}

// expectInOrder returns when a subscription has got the n events of the stream, whose types are their numbers.
func expectInOrder(t *testing.T, c *eventstore.Client, cfg subscription.Config, n int) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	s, err := subscription.Open(ctx, c, cfg)
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }()
	for next := 0; next < n; {
		switch e, err := s.Recv(ctx); {
		case err != nil:
			return fmt.Errorf("%s, event %d: %w", cfg.Stream, next, err)
		case e.Event.Stream != stream:
		case e.Event.Type != strconv.Itoa(next):
			return fmt.Errorf("%s: got the event %s, want %d", cfg.Stream, e.Event.Type, next)
		default:
			next++
		}
	}
	return nil
}

// expectAll returns when a worker has got each of n events.
func expectAll(t *testing.T, c *eventstore.Client, n int) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	s, err := persistent.Join(ctx, c, persistent.Config{Stream: stream, Group: "g"})
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }() // a fault may hit the last acks
	for got := map[int64]bool{}; len(got) < n; {
		m, err := s.Recv(ctx)
		if err != nil {
			return fmt.Errorf("the worker has %d events: %w", len(got), err)
		}
		got[m.Event.Number] = true
		time.Sleep(100 * time.Millisecond)
		_ = m.Ack(ctx) // it is stale after a lost connection
	}
	return nil
}
