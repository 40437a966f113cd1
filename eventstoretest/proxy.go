package eventstoretest

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/base/localcert"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/secure"
)

// proxy sits between the clients and the server, and forwards their traffic so that tests can inject faults. It runs
// one accept loop per port. Each connection has a goroutine per direction, and a third that waits for both.
type proxy struct {
	network Network
	trace   trace

	start   func(*port, net.Listener) // starts a goroutine that accepts connections
	stop    context.CancelFunc        // cancels dials in progress and stops the accept loops from retrying
	running sync.WaitGroup            // counts the goroutines that accept or serve connections

	paused       atomic.Pointer[chan struct{}] // closed by resume; nil while the proxy is not paused
	rate         atomic.Int64                  // bytes per second for each direction of a connection; 0: no limit
	interceptors atomic.Pointer[[]*interceptor]

	mu       sync.Mutex // guards the fields below, and changes of interceptors
	ports    []*port
	refusing bool
	links    map[*link]struct{}
	count    int // the number of connections accepted so far
	closed   bool
}

// port is an address where the proxy listens, together with the server address that it forwards to.
type port struct {
	server   upstream
	identity *localcert.Identity // the certificate for terminating TLS, or nil if the proxy does not decrypt
	raw      bool                // the proxy forwards bytes without looking for frames
	addr     string              // the address that the proxy listens on
	listener net.Listener        // nil while connections are refused; proxy.mu guards it
}

type interceptor struct {
	decide  func(*Frame) Fault
	removed atomic.Bool
}

func newProxy(n Network) *proxy {
	p := &proxy{network: n, links: make(map[*link]struct{})}
	ctx, stop := context.WithCancel(context.Background())
	p.stop = stop
	p.start = func(at *port, l net.Listener) { p.running.Go(func() { p.accept(ctx, at, l) }) }
	p.trace.start = time.Now()
	p.interceptors.Store(new([]*interceptor))
	return p
}

// open adds a port to the proxy and assigns it a free local address.
func (p *proxy) open(at *port) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	l, err := p.network.Listen("tcp", "127.0.0.1:0")
	if err == nil && slices.ContainsFunc(p.ports, func(o *port) bool { return o.addr == l.Addr().String() }) {
		// We got the port of one of our own listeners, which is closed for now to simulate an outage. Ask for another
		// port. Release this one only afterward, or the OS could hand it out again.
		taken := l
		l, err = p.network.Listen("tcp", "127.0.0.1:0")
		_ = taken.Close()
	}
	if err != nil {
		return err
	}

	at.addr = l.Addr().String()
	p.ports = append(p.ports, at)
	if p.refusing || p.closed {
		return l.Close()
	}

	p.startAccepting(at, l)
	return nil
}

// startAccepting puts a proxy port into service, using the given listener. The caller must hold p.mu.
func (p *proxy) startAccepting(at *port, l net.Listener) {
	if at.identity != nil {
		l = secure.Listen(l, at.identity.Server)
	}
	at.listener = l
	p.start(at, l)
}

// listen makes the proxy accept connections again, at the same addresses as before.
func (p *proxy) listen() error {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.refusing = false
	for _, at := range p.ports {
		if at.listener != nil || p.closed {
			continue
		}
		l, err := p.network.Listen("tcp", at.addr)
		if err != nil {
			return err
		}
		p.startAccepting(at, l)
	}
	return nil
}

// refuse closes all listeners, so that new connections are refused.
func (p *proxy) refuse() {
	var listeners []net.Listener
	p.mu.Lock()
	p.refusing = true
	for _, at := range p.ports {
		if at.listener != nil {
			listeners = append(listeners, at.listener)
			at.listener = nil
		}
	}
	p.mu.Unlock()

	for _, l := range listeners {
		_ = l.Close()
	}
}

// close stops listening, resets all connections and waits for the proxy's goroutines to exit.
func (p *proxy) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()

	p.stop()
	p.refuse()
	p.cut()
	p.running.Wait()
}

func (p *proxy) accept(ctx context.Context, at *port, listener net.Listener) {
	for {
		client, err := listener.Accept()
		if err == nil {
			p.serve(client, at.raw, func() (net.Conn, error) { return at.server.dial(ctx, p.network) })
			continue
		}
		if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			return
		}

		// The error may be temporary, such as too many open files, so try again shortly.
		p.trace.recordFailure(0, "accept: "+err.Error())
		if pause.For(ctx, 5*time.Millisecond) != nil {
			return
		}
	}
}

// serve handles a new client connection: in the background, it dials the server and forwards the traffic. If the proxy
// is closed, it resets the connection and returns false.
func (p *proxy) serve(client net.Conn, raw bool, dial func() (net.Conn, error)) bool {
	l := &link{proxy: p, raw: raw, client: client, severed: make(chan struct{})}

	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		reset(client)
		return false
	}
	p.count++
	l.number = p.count
	p.links[l] = struct{}{}
	p.mu.Unlock()

	p.trace.record(l.number, "accepted")
	p.running.Go(func() {
		defer p.removeLink(l)

		server, err := dial()
		if err != nil {
			p.trace.recordFailure(l.number, "connect to the server: "+err.Error())
			l.sever()
			return
		}
		l.run(server)
	})
	return true
}

func (p *proxy) removeLink(l *link) {
	p.mu.Lock()
	delete(p.links, l)
	p.mu.Unlock()
}

// cut resets all open connections.
func (p *proxy) cut() {
	p.mu.Lock()
	links := slices.Collect(maps.Keys(p.links))
	p.mu.Unlock()

	for _, l := range links {
		l.sever()
	}
}

func (p *proxy) pause() {
	resumed := make(chan struct{})
	if p.paused.CompareAndSwap(nil, &resumed) {
		p.trace.record(0, "paused")
	}
}

func (p *proxy) resume() {
	if resumed := p.paused.Swap(nil); resumed != nil {
		p.trace.record(0, "resumed")
		close(*resumed)
	}
}

// intercept adds an interceptor and returns a function that removes it. Both steps copy the list of interceptors,
// because the forwarding goroutines read it without a lock.
func (p *proxy) intercept(decide func(*Frame) Fault) (remove func()) {
	i := &interceptor{decide: decide}

	p.mu.Lock()
	defer p.mu.Unlock()
	list := append(slices.Clone(*p.interceptors.Load()), i)
	p.interceptors.Store(&list)

	return func() {
		i.removed.Store(true) // a forwarding goroutine may still hold the old list

		p.mu.Lock()
		defer p.mu.Unlock()
		rest := slices.DeleteFunc(slices.Clone(*p.interceptors.Load()), func(o *interceptor) bool { return o == i })
		p.interceptors.Store(&rest)
	}
}

// link is one proxied connection. It pairs a client's connection with the proxy's connection to the server.
type link struct {
	proxy   *proxy
	number  int
	raw     bool // forward bytes without looking for frames
	client  net.Conn
	severed chan struct{} // closed when the link is interrupted and forwards no more frames

	mu     sync.Mutex // guards server, and the closing of severed
	server net.Conn   // nil while connecting
}

// run forwards traffic until both directions are done, and then closes both connections.
func (l *link) run(server net.Conn) {
	l.mu.Lock()
	l.server = server
	isInterrupted := l.isSevered()
	l.mu.Unlock()

	if isInterrupted {
		reset(server)
		return
	}

	var pumps sync.WaitGroup
	clientSide, serverSide := newSide(l.client), newSide(server)
	pumps.Go(newPump(l, clientSide, serverSide, false).run)
	pumps.Go(newPump(l, serverSide, clientSide, true).run)
	pumps.Wait()

	_ = l.client.Close()
	_ = server.Close()
	l.proxy.trace.record(l.number, "ended")
}

// markInterrupted marks the link as interrupted, which wakes its waiting goroutines. It returns true only the first
// time.
func (l *link) markInterrupted() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	first := !l.isSevered()
	if first {
		close(l.severed)
	}
	return first
}

// sever aborts a proxied connection, by sending a TCP reset to both the client and the server.
func (l *link) sever() {
	isFirst := l.markInterrupted()
	if isFirst {
		l.proxy.trace.record(l.number, "cut")
	}

	l.mu.Lock()
	server := l.server
	l.mu.Unlock()

	reset(l.client)
	if server != nil { // it is nil while we are still dialing the server
		reset(server)
	}
}

// waitWhilePaused waits while the proxy is paused. It returns false if the link is severed.
func (l *link) waitWhilePaused() bool {
	for {
		resumed := l.proxy.paused.Load()
		if resumed == nil {
			return !l.isSevered()
		}
		select {
		case <-*resumed:
		case <-l.severed:
			return false
		}
	}
}

func (l *link) isSevered() bool {
	select {
	case <-l.severed:
		return true
	default:
		return false
	}
}

// sleep waits for d. It returns false if the link is severed in the meantime.
func (l *link) sleep(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-l.severed:
		return false
	}
}

// reset closes a connection, so that the peer gets a reset and loses the data that it has not received yet.
func reset(c net.Conn) {
	if s, ok := c.(*secure.Conn); ok {
		c = s.NetConn()
	}

	switch c := c.(type) {
	case interface{ Reset() }:
		c.Reset()
	case interface{ SetLinger(sec int) error }:
		_ = c.SetLinger(0)
	}
	_ = c.Close()
}

// closeWrite signals EOF to the peer, without discarding data that is still on its way.
func closeWrite(c net.Conn) {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
		return
	}
	_ = c.Close()
}
