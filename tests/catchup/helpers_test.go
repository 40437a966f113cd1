package catchup

import (
	"context"
	"iter"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

const (
	stream    = "account-1"
	eventSize = 256
	roundTrip = 20 * time.Millisecond
)

type events = iter.Seq2[es.ResolvedEvent, error]

// world is an embedded server on a network in memory.
type world struct {
	*server.Server
	network  *memnet.Network
	writer   *es.Client   // over TCP, without latency
	received atomic.Int64 // bytes that the server has sent to the clients of far
}

// inWorld runs a test in a bubble.
func inWorld(t *testing.T, dialect server.Dialect, test func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, newWorld(t, memnet.New(), dialect))
	})
}

func newWorld(t *testing.T, network *memnet.Network, dialect server.Dialect) *world {
	t.Helper()
	dialect.TLS = false
	srv, err := server.Start(server.Config{Listen: network.Listen, Dialect: dialect, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	return &world{Server: srv, network: network, writer: connect(t, srv.AdminURL(), es.WithDialer(network.Dial))}
}

func connect(t *testing.T, target string, opts ...es.Option) *es.Client {
	t.Helper()
	c, err := es.Connect(t.Context(), target, append(opts, es.WithLogger(slog.New(slog.DiscardHandler)))...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func (w *world) httpAddr() string { return strings.TrimPrefix(w.HTTPURL(), "http://") }

func (w *world) grpc() string { return "kurrentdb://admin:changeit@" + w.httpAddr() + "?tls=false" }

// targets returns the connection strings by the names of their protocols.
func (w *world) targets() map[string]string {
	return map[string]string{"TCP": w.AdminURL(), "gRPC": w.grpc()}
}

// far returns a client with latency.
func (w *world) far(t *testing.T, target string, opts ...es.Option) *es.Client {
	t.Helper()
	distance := faultnet.Distance{Inner: w.network, RoundTrip: roundTrip}
	return connect(t, target, append(opts, es.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		nc, err := distance.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return countedConn{nc, &w.received}, nil
	}))...)
}

type countedConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received.Add(int64(n))
	return n, err
}

// proxy is a proxy that counts the calls of Read.
type proxy struct {
	*grpcproxy.Proxy
	reads atomic.Int64
}

// behindProxy returns a gRPC client without latency.
func (w *world) behindProxy(t *testing.T, opts ...es.Option) (*es.Client, *proxy) {
	t.Helper()
	p := &proxy{Proxy: grpcproxy.Start(t, w.network.Dial, w.httpAddr(), grpcproxy.Strict)}
	p.OnCall(func(c *grpcproxy.Call) {
		if c.Method == "Streams/Read" {
			p.reads.Add(1)
		}
	})
	return connect(t, w.grpc(), append(opts, es.WithDialer(p.Dial))...), p
}

// open returns the calls of Read that are open when everything has come to rest.
func (p *proxy) open() (calls []*grpcproxy.Call) {
	synctest.Wait()
	for _, c := range p.Calls() {
		if c.Method == "Streams/Read" {
			calls = append(calls, c)
		}
	}
	return calls
}

// write appends n events of a size, and returns the result for the last ones.
func (w *world) write(t *testing.T, stream string, n, size int) (result es.WriteResult) {
	t.Helper()
	for n > 0 {
		batch := make([]es.EventData, min(n, max(1, 256<<10/size)))
		for i := range batch {
			batch[i] = es.EventData{Type: "happened", Data: make([]byte, size)}
		}
		var err error
		result, err = w.writer.Append(t.Context(), stream, es.Any, batch)
		require.NoError(t, err)
		n -= len(batch)
	}
	return result
}

// subscribed returns the events of a subscription, which ends with the loop.
func subscribed(ctx context.Context, c *es.Client, cfg subscription.Config) events {
	return func(yield func(es.ResolvedEvent, error) bool) {
		sub, err := subscription.Open(ctx, c, cfg)
		if err != nil {
			yield(es.ResolvedEvent{}, err)
			return
		}
		defer func() { _ = sub.Close() }()
		sub.Events(ctx)(yield)
	}
}

// take expects the first n events of stream, and calls each, if that is not nil, with their numbers.
func take(t *testing.T, read events, n int64, each func(number int64)) {
	t.Helper()
	next := int64(0)
	for e, err := range read {
		require.NoError(t, err)
		if e.Event == nil || e.Event.Stream != stream {
			continue
		}
		if e.Event.Number != next {
			t.Fatalf("got the event %d in place of %d", e.Event.Number, next)
		}
		if each != nil {
			each(next)
		}
		if next++; next == n {
			return
		}
	}
	t.Fatalf("the read ends after %d of %d events", next, n)
}

// calls is a hook that records the calls.
type calls struct {
	mu      sync.Mutex
	started int
	ended   []es.CallEndInfo
}

func (c *calls) OnCallStart(es.CallStartInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.started++
}

func (c *calls) OnCallEnd(info es.CallEndInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = append(c.ended, info)
}
