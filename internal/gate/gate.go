// Package gate pauses the connections of a server.
package gate

import (
	"net"
	"sync"
)

// Gate makes connections, and whoever calls Wait, wait while it is closed.
type Gate struct {
	mu     sync.Mutex
	opened chan struct{} // nil while the gate is open, else closed by Open
}

// New returns an open gate.
func New() *Gate { return new(Gate) }

// Close makes everybody who comes to the gate wait until Open.
func (g *Gate) Close() {
	g.mu.Lock()
	if g.opened == nil {
		g.opened = make(chan struct{})
	}
	g.mu.Unlock()
}

// Open lets everybody pass.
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
	return &gatedConn{Conn: c, gate: l.gate, closed: make(chan struct{})}, nil
}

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
	return n, err
}

// Write implements net.Conn.
func (c *gatedConn) Write(b []byte) (int, error) {
	c.gate.Wait(c.closed)
	return c.Conn.Write(b)
}

// Close implements net.Conn.
func (c *gatedConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}
