package faultnet

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// Conn is the dialling end of a connection with faults. Its methods are safe for concurrent use. The bytes of one
// Write stay together. Errors are those of the wrapped connection, or [*net.OpError] values like those of a socket.
type Conn struct {
	network *Network
	number  int
	inner   net.Conn
	in, out direction
	buffer  SendBuffer

	mu      sync.Mutex    // guards the fields below, and the last fields of both directions
	changed chan struct{} // closed by notify, so that waiting calls check everything again; nil while no call waits
	closed  bool          // Close was called
	broken  bool          // by a fault or by Reset; deadlines are then not set on the wrapped connection
}

var _ net.Conn = (*Conn)(nil)

func newConn(n *Network, number int, inner net.Conn) *Conn {
	return &Conn{
		network: n,
		number:  number,
		inner:   inner,
		in:      newDirection(n, number, ToClient),
		out:     newDirection(n, number, ToServer),
	}
}

// Number returns the number of the connection in its network. The first one is 1.
func (c *Conn) Number() int { return c.number }

// Read returns bytes from the server, unless a fault holds them back.
func (c *Conn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil // a socket of Windows would wait for data
	}
	d := &c.in
	if err := c.takeTurn(d); err != nil {
		return 0, c.opError("read", err)
	}
	defer func() { <-d.turn }()
	n, err := c.read(d, b)
	return n, c.opError("read", err)
}

func (c *Conn) read(d *direction, b []byte) (int, error) {
	for {
		if err := c.waitUntilOpen(d); err != nil {
			return 0, err
		}
		if len(d.secondCopy) > 0 {
			n := copy(b, d.secondCopy)
			d.secondCopy = d.secondCopy[n:]
			return n, nil
		}
		if len(d.pending) == 0 {
			// The next Read returns the error again.
			n, err := c.inner.Read(b)
			if n == 0 {
				return 0, c.faultError(d, err)
			}
			if d.isIdle() {
				d.advance(b[:n])
				return n, nil
			}
			d.pending = append(d.pending[:0], b[:n]...)
		}
		n, fault := d.scan(d.pending)
		if n == 0 {
			c.applyFault(d, fault)
			continue
		}
		n = copy(b, d.pending[:d.limit(n)])
		d.advance(d.pending[:n])
		d.pending = d.pending[n:]
		return n, nil
	}
}

// Write sends b to the server, unless a fault holds it back. It waits while a fault delays or stalls the direction.
// With an error it returns how many bytes were sent. With HTTP/2 it never waits, and a later Write returns the error.
func (c *Conn) Write(b []byte) (int, error) {
	if len(b) == 0 {
		return c.inner.Write(b)
	}
	return c.buffer.Write(b, c.send)
}

func (c *Conn) send(b []byte) (int, error) {
	d := &c.out
	if err := c.takeTurn(d); err != nil {
		return 0, c.opError("write", err)
	}
	defer func() { <-d.turn }()
	n, err := c.write(d, b)
	return n, c.opError("write", err)
}

func (c *Conn) write(d *direction, b []byte) (n int, err error) {
	for n < len(b) {
		if err := c.waitUntilOpen(d); err != nil {
			return n, err
		}
		if err := c.writeSecondCopy(d); err != nil {
			return n, err
		}
		if d.swallow {
			return len(b), nil
		}
		k, fault := d.scan(b[n:])
		if k == 0 {
			c.applyFault(d, fault)
			continue
		}
		chunk := b[n : n+d.limit(k)]
		m, err := c.inner.Write(chunk)
		d.advance(chunk[:m])
		n += m
		if err != nil {
			return n, c.faultError(d, err)
		}
	}
	// All of b was sent. An error of the second copy of a frame is returned by the next Write.
	_ = c.writeSecondCopy(d)
	return n, nil
}

// writeSecondCopy writes the rest of the second copy of a frame.
func (c *Conn) writeSecondCopy(d *direction) error {
	if len(d.secondCopy) == 0 {
		return nil
	}
	n, err := c.inner.Write(d.secondCopy)
	d.secondCopy = d.secondCopy[n:]
	if err != nil {
		return c.faultError(d, err)
	}
	return nil
}

// applyFault lets a fault happen. The caller must then check everything again.
func (c *Conn) applyFault(d *direction, fault *Fault) {
	f := d.remove(fault)
	c.network.trace.add(d.entry(c.number, f))
	switch f.Kind {
	case Cut:
		c.cut()
	case Reset:
		c.reset()
	case HalfClose:
		c.endOne(d)
	default:
		c.mu.Lock() // CloseWrite reads these fields
		defer c.mu.Unlock()
		d.changeDelivery(f)
	}
}

// past is a deadline that ends a call of the wrapped connection at once.
var past = time.Unix(1, 0)

// The following methods hold the lock while they call the wrapped connection. These calls do not wait. Without the
// lock, SetDeadline could replace the deadline past.

// cut ends both directions. It does not close the wrapped connection; Close does. If a socket with unread bytes is
// closed, the server gets a reset and could lose bytes that it must receive.
func (c *Conn) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.endBoth(io.EOF, syscall.EPIPE) {
		return
	}
	_ = c.inner.SetDeadline(past)
	c.closeWrite()
}

func (c *Conn) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.endBoth(syscall.ECONNRESET, syscall.ECONNRESET) {
		return
	}
	switch inner := c.inner.(type) {
	case interface{ Reset() }:
		inner.Reset()
		return
	case interface{ SetLinger(sec int) error }:
		_ = inner.SetLinger(0)
	}
	_ = c.inner.Close()
}

// endOne ends one direction.
func (c *Conn) endOne(d *direction) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || d.ended != nil {
		return
	}
	if d.dir == ToClient {
		d.ended = io.EOF
	} else {
		d.ended = syscall.EPIPE
		c.closeWrite()
	}
	c.notify()
}

// endBoth sets the errors of both directions. It returns false if the connection was already broken. c.mu must be
// locked.
func (c *Conn) endBoth(in, out error) bool {
	if c.closed || c.broken {
		return false
	}
	c.broken = true
	c.in.ended, c.out.ended = in, out
	c.notify()
	return true
}

func (c *Conn) closeWrite() {
	if half, ok := c.inner.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
		return
	}
	_ = c.inner.Close()
}

// Reset breaks the connection, like the fault Reset. The connection must still be closed.
func (c *Conn) Reset() { c.reset() }

// CloseWrite ends the stream to the server and a Write that waits. The server does not notice it while a fault stalls
// the direction.
func (c *Conn) CloseWrite() error {
	half, ok := c.inner.(interface{ CloseWrite() error })
	if !ok {
		return c.opError("close", errors.ErrUnsupported)
	}
	d := &c.out
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return c.opError("close", net.ErrClosed)
	case errors.Is(d.ended, syscall.ECONNRESET):
		return c.opError("close", d.ended)
	case d.ended != nil:
		return nil
	}
	d.ended = syscall.EPIPE
	c.notify()
	if d.stalled || d.swallow {
		return nil
	}
	return half.CloseWrite()
}

// Close ends both directions and all calls that wait. A second Close returns [net.ErrClosed], like that of a socket.
func (c *Conn) Close() error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return c.opError("close", net.ErrClosed)
	}
	c.closed = true
	broken := c.broken
	c.notify()
	c.mu.Unlock()
	err := c.inner.Close()
	c.network.trace.record(c.number, "closed by the client")
	if broken {
		return nil // a reset has already closed it
	}
	return err
}

// LocalAddr returns the address of this end.
func (c *Conn) LocalAddr() net.Addr { return c.inner.LocalAddr() }

// RemoteAddr returns the address of the other end.
func (c *Conn) RemoteAddr() net.Addr { return c.inner.RemoteAddr() }

// opError returns an error of this package in the form that package net uses for a socket. Errors of the wrapped
// connection already have that form.
func (c *Conn) opError(op string, err error) error {
	var dressed *net.OpError
	if err == nil || errors.Is(err, io.EOF) || errors.As(err, &dressed) {
		return err
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = os.NewSyscallError(op, errno)
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}
