// Package secure provides TLS connections that can be half-closed and that work in the virtual time of
// testing/synctest. It also redacts passwords and validates bearer tokens.
package secure

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
)

// Listen returns a listener whose connections use TLS. The handshake happens in the first Read, so that a stalled
// client does not block Accept and is subject to the server's read deadline.
func Listen(l net.Listener, cfg *tls.Config) net.Listener { return listener{l, cfg.Clone()} }

type listener struct {
	net.Listener
	cfg *tls.Config
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return Server(nc, l.cfg), nil
}

// Server returns the server's side of a connection. Its first Read makes the handshake.
func Server(nc net.Conn, cfg *tls.Config) *Conn {
	return &Conn{Conn: tls.Server(nc, cfg), handshakeDone: make(chan struct{})}
}

// Client makes the handshake of a client on nc. If the handshake fails, Client closes nc.
func Client(ctx context.Context, nc net.Conn, cfg *tls.Config) (*Conn, error) {
	c := &Conn{Conn: tls.Client(nc, cfg), handshakeDone: make(chan struct{})}
	if err := c.HandshakeContext(ctx); err != nil {
		_ = nc.Close()
		return nil, err
	}
	c.once.Do(func() { close(c.handshakeDone) })
	return c, nil
}

// Conn is a TLS connection for one goroutine that reads, and for others that write one at a time. Writers wait for the
// handshake on a channel, because waiting for the mutex in tls.Conn would stop the virtual time of testing/synctest.
type Conn struct {
	*tls.Conn
	once          sync.Once
	handshakeDone chan struct{} // closed when the handshake is over, whether or not it succeeded
}

// Read makes the handshake if it is the first call.
func (c *Conn) Read(b []byte) (int, error) {
	c.once.Do(func() {
		// The handshake's error can be ignored, because the Read below returns it again.
		_ = c.HandshakeContext(context.Background()) // to abort the handshake, close the socket
		close(c.handshakeDone)
	})
	return c.Conn.Read(b)
}

// Write waits for the end of the handshake.
func (c *Conn) Write(b []byte) (int, error) {
	<-c.handshakeDone
	return c.Conn.Write(b)
}

// CloseWrite ends the stream to the peer. It tells the peer so with TLS, if the handshake has ended, and closes the
// write side of the socket, if the socket can do that.
func (c *Conn) CloseWrite() error {
	var err error
	select {
	case <-c.handshakeDone:
		err = c.Conn.CloseWrite()
	default:
	}

	if half, ok := c.NetConn().(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return err
}

// Close closes the socket at once. The Close of tls.Conn would wait up to 5 s for a client that does not read.
func (c *Conn) Close() error { return c.NetConn().Close() }
