package conn

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// clockLoop sends heartbeats and times out calls. It terminates the connection if the server does not reply to a
// heartbeat, or stops reading what the client sends.
//
// States of the heartbeat:
//
//	idle    -> pending  nothing arrived for HeartbeatInterval: a HeartbeatRequest is queued
//	pending -> idle     any byte arrives, or our process was suspended, so the silence proves nothing
//	pending -> lost     heartbeatDeadline has passed: the connection terminates
//
// The loop never sleeps for longer than Config.Timeout. So a request that is sent while it sleeps cannot time out
// before it wakes up, and no sender has to wake it.
func (c *Conn) clockLoop() {
	var queued time.Duration   // when the pending heartbeat was queued; 0 if none is pending
	var lastBusy time.Duration // when the read loop was last seen working, not waiting for the socket
	var lastSequence uint64    // the previous c.readSequence; a change means the read loop has made progress

	timer := time.NewTimer(c.cfg.Timeout) // this duration is a placeholder: each iteration resets the timer
	defer timer.Stop()

	wake := c.now()
	for running := true; running; running = c.waitFor(timer) {
		now := c.now()

		// If the timer fired far too late, the process was suspended. Replies may have arrived in the meantime, so give
		// the read loop time to read them before the server counts as silent.
		if pause := now - wake; pause > c.cfg.HeartbeatTimeout/2 {
			c.log.Warn("process stalled: it was suspended, or the machine is overloaded", slog.Duration("for", pause))
			queued = 0
			c.lastRead.Store(int64(now))
			if writeStarted := c.writeStarted.Load(); writeStarted > 0 {
				c.writeStarted.CompareAndSwap(writeStarted, int64(now))
			}
			wake = now + min(c.cfg.HeartbeatTimeout, c.cfg.Timeout)/4
			timer.Reset(wake - now)
			continue
		}

		// Record when our read loop was last busy. A heartbeat reply can sit unread during that time, which is not the
		// server's fault. The loop increments readSequence before and after each Read, so it is idle only while the
		// number stays odd and unchanged.
		if sequence := c.readSequence.Load(); sequence != lastSequence || sequence%2 == 0 {
			lastBusy, lastSequence = now, sequence
		}
		lastRead := time.Duration(c.lastRead.Load())
		switch {
		case queued > 0 && lastRead >= queued:
			queued = 0
		case queued > 0 && now >= c.heartbeatDeadline(now, queued, lastRead, lastBusy):
			c.terminateAsLost(ErrHeartbeatTimeout)
			return
		}

		writeStarted := time.Duration(c.writeStarted.Load())
		if writeStarted > 0 && now >= writeStarted+c.writeTimeout() {
			text := fmt.Sprintf("the server has read nothing for %v, and %d bytes are unsent", now-writeStarted, c.unwritten())
			c.terminateAsLost(&explainedError{text, []error{ErrStuck}})
			return
		}

		if queued == 0 && now >= lastRead+c.cfg.HeartbeatInterval {
			queued = now
			c.sendHeartbeat()
		}

		// Time out overdue calls, and sleep until the earliest deadline.
		next := lastRead + c.cfg.HeartbeatInterval
		if queued > 0 {
			next = max(c.heartbeatDeadline(now, queued, lastRead, lastBusy), queued+c.cfg.HeartbeatTimeout)
		}
		if writeStarted > 0 {
			next = min(next, writeStarted+c.writeTimeout())
		}
		wake = min(next, now+c.cfg.Timeout, c.expireCalls(now))
		timer.Reset(wake - now)
	}
}

// waitFor blocks until the timer fires. It returns false if the connection terminates first.
func (c *Conn) waitFor(timer *time.Timer) bool {
	select {
	case <-timer.C:
		return true
	case <-c.stop:
		return false
	}
}

// writeTimeout returns how long one socket write may block before the server counts as stuck.
func (c *Conn) writeTimeout() time.Duration { return max(c.cfg.Timeout, c.cfg.HeartbeatTimeout) }

// heartbeatDeadline returns when the reply to the pending heartbeat is overdue. Delays on our side do not count. So the
// timeout starts once the heartbeat is written and our read loop is free to read the reply.
func (c *Conn) heartbeatDeadline(now, queued, lastRead, lastBusy time.Duration) time.Duration {
	written := time.Duration(c.heartbeatWritten.Load())
	if written < queued {
		return now + c.cfg.HeartbeatTimeout
	}

	deadline := max(written, lastBusy) + c.cfg.HeartbeatTimeout
	// After a large write, allow longer: the network and the server must get through that data first.
	if lastChunk := time.Duration(c.lastChunk.Load()); lastChunk > lastRead {
		deadline = max(deadline, lastChunk+c.writeTimeout())
	}
	return deadline
}

// unwritten returns how many queued bytes are not written to the socket yet, not counting heartbeats and read requests.
func (c *Conn) unwritten() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.total - c.written.Load()
}

func (c *Conn) sendHeartbeat() {
	id := c.table.id(c.NextTicket())
	c.heartbeatQueued.Store(int64(c.now()))

	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.heartbeatQueued = true
	c.out.appendPriority(messages.HeartbeatRequest, id)
}

// expireCalls fails the requests that have timed out, unless a request's Waiter (its reply handler) asks for more time.
// It returns when to check again.
func (c *Conn) expireCalls(now time.Duration) time.Duration {
	for {
		c.mu.Lock()
		due, next := c.table.due(now, now+c.cfg.Timeout)
		c.mu.Unlock()
		if len(due) == 0 {
			return next
		}

		for _, ticket := range due {
			// Find out whether the request has really been sent. With gRPC, c.nc is not a socket but an in-process
			// adapter, which may still have the request in its own queue.
			bridge, isBridge := c.nc.(interface{ Holds(id messages.ID) bool })
			isHeld := isBridge && bridge.Holds(c.table.id(ticket))

			c.mu.Lock()
			w, cause := c.table.expire(ticket, now, c.cfg.Timeout, c.written.Load(), c.received.Load(), isHeld)
			c.mu.Unlock()
			if w == nil {
				continue
			}

			unsent, isUnsent := cause.(*UnsentError) //nolint:errorlint // expire returns it unwrapped
			if !isUnsent {
				w.End(cause)
				continue
			}

			keepsWaiting := w.(Patient).Unsent(ticket, unsent)
			if keepsWaiting {
				continue
			}
			wasRegistered := c.Forget(ticket) // false if the call was answered, forgotten or failed in the meantime
			if wasRegistered {
				w.End(cause)
			}
		}
	}
}
