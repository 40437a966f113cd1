package faultnet

import (
	"net"
	"os"
	"time"
)

// takeTurn waits for the turn in a direction. It returns an error if the call cannot continue. The turn is a channel
// and not a mutex, because a deadline must end the wait, and because virtual time stops while a goroutine waits for a
// mutex.
func (c *Conn) takeTurn(d *direction) error {
	if _, _, err := c.checkState(d, false); err != nil {
		return err
	}
	select {
	case d.turn <- struct{}{}:
		return nil
	default:
	}
	for {
		deadline, changed, err := c.checkState(d, true)
		if err != nil {
			return err
		}
		if waitForChange(d.turn, deadline, changed) {
			return nil
		}
	}
}

// waitUntilOpen waits until bytes of a direction may pass. It returns an error if the call cannot continue.
func (c *Conn) waitUntilOpen(d *direction) error {
	for {
		held := d.stalled || time.Now().Before(d.blockedUntil)
		deadline, changed, err := c.checkState(d, held)
		if err != nil || !held {
			return err
		}
		until := d.blockedUntil
		if d.stalled || !deadline.IsZero() && deadline.Before(until) {
			until = deadline
		}
		waitForChange(nil, until, changed)
	}
}

// checkState returns the deadline of a direction, or an error if the call cannot continue. If waits is true, it also
// returns a channel that is closed when something changes.
func (c *Conn) checkState(d *direction, waits bool) (deadline time.Time, changed <-chan struct{}, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return deadline, nil, net.ErrClosed
	case !d.deadline.IsZero() && !time.Now().Before(d.deadline):
		return deadline, nil, os.ErrDeadlineExceeded
	case d.ended != nil:
		return deadline, nil, d.ended
	}
	if waits && c.changed == nil {
		c.changed = make(chan struct{})
	}
	return d.deadline, c.changed, nil
}

// waitForChange waits for the turn, until a time, or until changed is closed. It returns true if it has got the turn.
// A nil turn and a zero time are ignored.
func waitForChange(turn chan<- struct{}, until time.Time, changed <-chan struct{}) bool {
	var passed <-chan time.Time
	if !until.IsZero() {
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		passed = timer.C
	}
	select {
	case turn <- struct{}{}:
		return true
	case <-changed:
	case <-passed:
	}
	return false
}

// notify wakes the calls that wait. c.mu must be locked.
func (c *Conn) notify() {
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
}

// faultError returns the error of the fault if a fault has ended a call of the wrapped connection, and otherwise err.
func (c *Conn) faultError(d *direction, err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.closed:
		return net.ErrClosed
	case d.ended != nil:
		return d.ended
	}
	return err
}

// SetDeadline sets both deadlines.
func (c *Conn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

// SetReadDeadline makes Read fail from t on, whether it waits for the server or because of a fault.
func (c *Conn) SetReadDeadline(t time.Time) error {
	return c.setDeadline(&c.in, t, c.inner.SetReadDeadline)
}

// SetWriteDeadline does the same for Write. A Write that it ends may have sent some of the bytes.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	return c.setDeadline(&c.out, t, c.inner.SetWriteDeadline)
}

func (c *Conn) setDeadline(d *direction, t time.Time, inner func(time.Time) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return c.opError("set", net.ErrClosed)
	}
	d.deadline = t
	c.notify()
	if c.broken {
		return nil
	}
	return inner(t)
}
