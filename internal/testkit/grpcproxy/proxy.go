// Package grpcproxy is a reverse proxy for gRPC with the limits and faults of real ones. Like nginx, HAProxy and Envoy,
// it terminates HTTP/2, so it answers pings itself and its connections outlive the server. It works in a bubble of
// testing/synctest.
package grpcproxy

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// Limits are the limits of a proxy. A zero field sets no limit.
type Limits struct {
	Body     int           // request bytes of a call
	Idle     time.Duration // without bytes in either direction of a call
	Duration time.Duration // of a call
	Calls    int           // on one connection, after which the proxy sends GOAWAY
}

// Strict has the lowest default of nginx, HAProxy and Envoy for each limit.
var Strict = Limits{Body: 1 << 20, Idle: 50 * time.Second, Duration: 15 * time.Second, Calls: 1000}

// Dialer opens a connection, like net.Dialer.DialContext.
type Dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

// Proxy passes calls to one server. Its methods are safe for concurrent use.
type Proxy struct {
	limits     Limits
	upstream   *http.Transport
	goroutines sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	addr    string
	rule    func(*Call)
	servers map[*http.Server]struct{} // one for each open connection
	calls   map[*Call]struct{}
	closed  bool
}

// Start returns a proxy for the server at addr, which it reaches through dial. It ends with the test.
func Start(tb testing.TB, dial Dialer, addr string, limits Limits) *Proxy {
	tb.Helper()
	p := &Proxy{limits: limits, addr: addr, servers: make(map[*http.Server]struct{}), calls: make(map[*Call]struct{})}
	p.upstream = &http.Transport{DialContext: dial, Protocols: plainHTTP2(), MaxConnsPerHost: 1}
	tb.Cleanup(p.close)
	return p
}

func plainHTTP2() *http.Protocols {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return protocols
}

// Dial connects to the proxy, whatever the address is. Pass it to eventstore.WithDialer.
func (p *Proxy) Dial(context.Context, string, string) (net.Conn, error) {
	client, served := memnet.Pipe()
	p.Serve(served)
	return client, nil
}

// Serve begins to serve a connection, and returns at once.
func (p *Proxy) Serve(served net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		_ = served.Close()
		return
	}
	s := &http.Server{Protocols: plainHTTP2(), ReadHeaderTimeout: time.Minute, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelWarn)}
	calls := 0 // guarded by mu
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.mu.Lock()
		if calls++; calls == p.limits.Calls {
			goAway(s) //nolint:contextcheck // it does not wait
		}
		p.mu.Unlock()
		p.serve(w, r)
	})
	p.servers[s] = struct{}{}
	p.goroutines.Go(func() {
		l := newListener(served)
		_ = s.Serve(l)
		<-l.ended
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.servers, s)
	})
}

// goAway sends GOAWAY, and lets the open calls go on.
func goAway(s *http.Server) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.Shutdown(ended)
}

// Reload sends GOAWAY on each connection. Their calls go on.
func (p *Proxy) Reload() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for s := range p.servers {
		goAway(s)
	}
}

// Route passes new calls to another server, also those that are still in a rule of OnCall.
func (p *Proxy) Route(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addr = addr
}

func (p *Proxy) route() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.addr
}

// OnCall calls rule for each new call before the proxy passes it on. nil removes the rule.
func (p *Proxy) OnCall(rule func(*Call)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rule = rule
}

// Calls returns the open calls.
func (p *Proxy) Calls() []*Call {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.calls))
}

// Connections returns the number of open connections from clients.
func (p *Proxy) Connections() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.servers)
}

// Crash closes all connections from clients without a GOAWAY.
func (p *Proxy) Crash() {
	p.mu.Lock()
	servers := slices.Collect(maps.Keys(p.servers))
	p.mu.Unlock()
	for _, s := range servers {
		_ = s.Close()
	}
}

func (p *Proxy) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.Crash()
	p.goroutines.Wait()
	for len(p.Calls()) > 0 {
		time.Sleep(time.Millisecond)
	}
	time.Sleep(time.Millisecond) // net/http forgets the canceled calls
	p.upstream.CloseIdleConnections()
}

// listener accepts one connection.
type listener struct {
	waiting chan net.Conn
	ended   chan struct{} // closed with the connection
}

func newListener(nc net.Conn) *listener {
	l := &listener{waiting: make(chan net.Conn, 1), ended: make(chan struct{})}
	l.waiting <- servedConn{nc, sync.OnceFunc(func() { close(l.ended) })}
	close(l.waiting)
	return l
}

func (l *listener) Accept() (net.Conn, error) {
	if nc, ok := <-l.waiting; ok {
		return nc, nil
	}
	return nil, net.ErrClosed
}

func (l *listener) Close() error {
	if nc, ok := <-l.waiting; ok {
		return nc.Close()
	}
	return nil
}

func (*listener) Addr() net.Addr { return &net.TCPAddr{} }

type servedConn struct {
	net.Conn
	ended func()
}

func (c servedConn) Close() error {
	defer c.ended()
	return c.Conn.Close()
}
