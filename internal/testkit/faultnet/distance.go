package faultnet

import (
	"bytes"
	"context"
	"net"
	"sync"
	"time"
)

// Distance is a Dialer for a distant server. Everything that the client writes arrives RoundTrip later, and the replies
// arrive at once. Unlike with a Fault, a write does not wait for the delay of the previous one.
type Distance struct {
	Inner          Dialer
	RoundTrip      time.Duration
	BytesPerSecond int // towards the server; 0 for no limit
}

// Dial implements Dialer.
func (d Distance) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	inner, err := d.Inner.Dial(ctx, network, addr)
	if err != nil || d.RoundTrip == 0 && d.BytesPerSecond == 0 {
		return inner, err
	}
	c := &distantConn{Conn: inner, distance: d, writes: make(chan distantWrite, 1<<14), closed: make(chan struct{})}
	c.running.Go(c.deliver)
	return c, nil
}

type distantConn struct {
	net.Conn
	distance  Distance
	busyUntil time.Time         // with earlier bytes; only one goroutine at a time may call Write
	writes    chan distantWrite // from Write to deliver; larger than the number of calls that a client has in flight
	closed    chan struct{}
	closing   sync.Once
	running   sync.WaitGroup
}

type distantWrite struct {
	data    []byte
	arrives time.Time
}

func (c *distantConn) Write(b []byte) (int, error) {
	if now := time.Now(); c.busyUntil.Before(now) {
		c.busyUntil = now
	}
	if rate := c.distance.BytesPerSecond; rate > 0 {
		c.busyUntil = c.busyUntil.Add(time.Duration(len(b)) * time.Second / time.Duration(rate))
	}
	select {
	case c.writes <- distantWrite{bytes.Clone(b), c.busyUntil.Add(c.distance.RoundTrip)}:
		return len(b), nil
	case <-c.closed:
		return 0, net.ErrClosed
	}
}

func (c *distantConn) deliver() {
	for {
		var w distantWrite
		select {
		case w = <-c.writes:
		case <-c.closed:
			return
		}
		select {
		case <-time.After(time.Until(w.arrives)):
			_, _ = c.Conn.Write(w.data) // the client learns from Read that the connection has ended
		case <-c.closed:
			return
		}
	}
}

func (c *distantConn) Close() error {
	c.closing.Do(func() { close(c.closed) })
	err := c.Conn.Close()
	c.running.Wait()
	return err
}
