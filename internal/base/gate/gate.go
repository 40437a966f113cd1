// Package gate pauses and resets the connections of a server, to simulate network faults.
package gate

import (
	"maps"
	"net"
	"slices"
	"sync"
)

// Gate blocks connections, and callers of Wait, while it is closed.
type Gate struct {
	mu     sync.Mutex
	opened chan struct{} // nil while the gate is open; otherwise Open closes this channel to release the waiters
	conns  map[*gatedConn]struct{}
}

// New returns an open gate.
func New() *Gate { return &Gate{conns: make(map[*gatedConn]struct{})} }

// Close blocks all traffic until Open is called.
func (g *Gate) Close() {
	g.mu.Lock()
	if g.opened == nil {
		g.opened = make(chan struct{})
	}
	g.mu.Unlock()
}

// Open lets traffic pass again.
func (g *Gate) Open() {
	g.mu.Lock()
	if g.opened != nil {
		close(g.opened)
		g.opened = nil
	}
	g.mu.Unlock()
}

// IsClosed reports whether the gate is closed.
func (g *Gate) IsClosed() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.opened != nil
}

// Wait waits until the gate is open or stop is closed.
func (g *Gate) Wait(stop <-chan struct{}) {
	for {
		g.mu.Lock()
		opened := g.opened
		g.mu.Unlock()

		if opened == nil {
			return
		}
		select {
		case <-opened:
		case <-stop:
			return
		}
	}
}

// Cut resets all connections that the listeners of the gate have accepted. Bytes that wait at the gate are lost.
func (g *Gate) Cut() {
	g.mu.Lock()
	conns := slices.Collect(maps.Keys(g.conns))
	g.mu.Unlock()

	for _, c := range conns {
		if socket, ok := c.Conn.(interface{ SetLinger(sec int) error }); ok {
			_ = socket.SetLinger(0)
		}
		_ = c.Close()
	}
}

// Listen wraps a function such as net.Listen: the connections of its listeners wait at the gate.
func (g *Gate) Listen(listen func(network, addr string) (net.Listener, error)) func(network, addr string) (net.Listener, error) {
	return func(network, addr string) (net.Listener, error) {
		l, err := listen(network, addr)
		if err != nil {
			return nil, err
		}
		return &gatedListener{l, g}, nil
	}
}

type gatedListener struct {
	net.Listener
	gate *Gate
}

// Accept implements net.Listener.
func (l *gatedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}

	gated := &gatedConn{Conn: c, gate: l.gate, closed: make(chan struct{})}
	l.gate.mu.Lock()
	defer l.gate.mu.Unlock()
	l.gate.conns[gated] = struct{}{}
	return gated, nil
}

// gatedConn is a connection whose reads and writes block while its gate is closed.
type gatedConn struct {
	net.Conn
	gate   *Gate
	closed chan struct{}
	once   sync.Once
}

// Read implements net.Conn. Bytes that arrive while the gate is closed are returned when it opens.
func (c *gatedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.gate.Wait(c.closed)
	select {
	case <-c.closed:
		return 0, net.ErrClosed
	default:
		return n, err
	}
}

// Write implements net.Conn.
func (c *gatedConn) Write(b []byte) (int, error) {
	c.gate.Wait(c.closed)
	return c.Conn.Write(b)
}

// CloseWrite lets the http package end a reply while the client still sends.
func (c *gatedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// Close implements net.Conn.
func (c *gatedConn) Close() error {
	c.gate.mu.Lock()
	delete(c.gate.conns, c)
	c.gate.mu.Unlock()

	err := c.Conn.Close() // close the socket first, so that a blocked Write cannot send once it wakes up
	c.once.Do(func() { close(c.closed) })
	return err
}
