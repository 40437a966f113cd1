package memnet

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// Addr is the address of a listener or of one end of a connection, as host:port. The host can be any name. It is not
// resolved.
type Addr string

// Network returns "tcp".
func (Addr) Network() string { return "tcp" }

// String returns host:port, in the form of [net.SplitHostPort].
func (a Addr) String() string { return string(a) }

// Conn is one end of a buffered connection in memory. Its methods are safe for concurrent use. The bytes of one Write
// stay together. All errors are [*net.OpError] values, except for [io.EOF].
type Conn struct {
	in, out       *stream
	local, remote net.Addr
}

var _ net.Conn = (*Conn)(nil)

// Pipe returns the two ends of a connection without a network.
func Pipe(opts ...Option) (a, b *Conn) {
	return newPair(newConfig(opts).buffer, Addr("127.0.0.1:1"), Addr("127.0.0.1:2"))
}

func newPair(buffer int, aAddr, bAddr net.Addr) (a, b *Conn) {
	p := new(struct {
		a, b   Conn
		ab, ba stream
	})
	p.ab.init(buffer)
	p.ba.init(buffer)
	p.a = Conn{in: &p.ba, out: &p.ab, local: aAddr, remote: bAddr}
	p.b = Conn{in: &p.ab, out: &p.ba, local: bAddr, remote: aAddr}
	return &p.a, &p.b
}

// Read waits until there is a byte, and returns the available bytes. After Close or CloseWrite of the peer, it
// returns the rest of the buffer and then io.EOF. Other errors are [os.ErrDeadlineExceeded], [net.ErrClosed] after
// Close, and [syscall.ECONNRESET].
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.in.read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = c.opError("read", err)
	}
	return n, err
}

// Write waits until all of b is in the buffer, and returns without waiting for the peer to read it. With an error it
// returns how many bytes are in the buffer. Errors are [os.ErrDeadlineExceeded], [net.ErrClosed] after Close,
// [syscall.EPIPE] after CloseWrite or after Close of the peer, and [syscall.ECONNRESET].
func (c *Conn) Write(b []byte) (int, error) {
	n, err := c.out.write(b)
	if err != nil {
		err = c.opError("write", err)
	}
	return n, err
}

// Close ends both directions, and the blocked calls of both ends. The peer can still read what was written before.
// The bytes that this end has not read are lost. A second Close returns [net.ErrClosed].
func (c *Conn) Close() error {
	// The order matters: when the peer has read io.EOF, its writes must fail.
	if !c.in.closeReader() {
		return c.opError("close", net.ErrClosed)
	}
	c.out.closeWriter()
	return nil
}

// CloseWrite ends the outgoing direction. The peer reads the rest of the buffer and then io.EOF. This end can still
// read. A blocked Write returns [syscall.EPIPE].
func (c *Conn) CloseWrite() error {
	if err := c.out.endWrites(); err != nil {
		return c.opError("close", err)
	}
	return nil
}

// Reset breaks the connection, like the crash of a host or a killed process. The bytes in both buffers are lost. All
// blocked and later calls of Read and Write return [syscall.ECONNRESET] at both ends. An end that was closed before
// stays closed. Both ends must still be closed.
func (c *Conn) Reset() {
	c.in.fail()
	c.out.fail()
}

// Buffered returns how many bytes this end can read.
func (c *Conn) Buffered() int { return c.in.buffered() }

// LocalAddr returns the address of this end, an [Addr].
func (c *Conn) LocalAddr() net.Addr { return c.local }

// RemoteAddr returns the address of the other end, an [Addr].
func (c *Conn) RemoteAddr() net.Addr { return c.remote }

// SetDeadline sets both deadlines.
func (c *Conn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

// SetReadDeadline makes Read fail from t on, also a Read that is blocked. A time in the past ends it at once. The
// zero time means no deadline. The deadline can be changed at any time.
func (c *Conn) SetReadDeadline(t time.Time) error {
	if err := c.in.setReadDeadline(t); err != nil {
		return c.opError("set", err)
	}
	return nil
}

// SetWriteDeadline does the same for Write. A Write that it ends may have written some of the bytes.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	if err := c.out.setWriteDeadline(t); err != nil {
		return c.opError("set", err)
	}
	return nil
}

// opError returns err in the form that package net uses for a socket.
func (c *Conn) opError(op string, err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = os.NewSyscallError(op, errno)
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}
