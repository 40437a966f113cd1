package conn

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// clockLoop sends heartbeats, and ends calls whose timeout is over. It ends the connection when the server does not
// reply to a heartbeat, or does not read what is sent to it.
//
// States of the heartbeat:
//
//	idle    -> pending  nothing arrived for HeartbeatInterval: a HeartbeatRequest is queued
//	pending -> idle     a byte arrives, whatever it belongs to, or the process was suspended
//	pending -> ended    heartbeatDeadline has passed: the connection is lost
//
// The loop never sleeps for longer than Config.Timeout. A request that is sent while it sleeps is therefore not due
// before it wakes up, and no sender has to wake it.
func (c *Conn) clockLoop() {
	var queued time.Duration              // when the pending heartbeat was queued; 0 when none is pending
	var lastBusy time.Duration            // when the read loop was last seen handling frames instead of waiting for the socket
	var lastTurn uint64                   // the value of readTurns at that time
	timer := time.NewTimer(c.cfg.Timeout) // each turn of the loop resets it
	defer timer.Stop()
	wake := c.now()
	for running := true; running; running = c.waitFor(timer) {
		now := c.now()
		// Waking up this late means that the process was suspended. Replies may have arrived meanwhile, so the read
		// loop gets time to read them before the server counts as silent.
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
		if turn := c.readTurns.Load(); turn != lastTurn || turn%2 == 0 {
			lastBusy, lastTurn = now, turn
		}
		lastRead := time.Duration(c.lastRead.Load())
		switch {
		case queued > 0 && lastRead >= queued:
			queued = 0
		case queued > 0 && now >= c.heartbeatDeadline(now, queued, lastRead, lastBusy):
			c.lost(ErrHeartbeatTimeout)
			return
		}
		writeStarted := time.Duration(c.writeStarted.Load())
		if writeStarted > 0 && now >= writeStarted+c.writeTimeout() {
			text := fmt.Sprintf("the server has read nothing for %v, and %d bytes are unsent", now-writeStarted, c.unwritten())
			c.lost(&explainedError{text, []error{ErrStuck}})
			return
		}
		if queued == 0 && now >= lastRead+c.cfg.HeartbeatInterval {
			queued = now
			c.sendHeartbeat()
		}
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

// waitFor waits for the timer. It returns false if the connection ends first.
func (c *Conn) waitFor(timer *time.Timer) bool {
	select {
	case <-timer.C:
		return true
	case <-c.stop:
		return false
	}
}

// writeTimeout is how long the server may take to read a chunk.
func (c *Conn) writeTimeout() time.Duration { return max(c.cfg.Timeout, c.cfg.HeartbeatTimeout) }

// heartbeatDeadline returns when the reply to a heartbeat must have arrived. The time starts when the heartbeat is
// written, not when it is queued. It also starts again while the read loop is busy, since the reply may already be in
// the socket. After a lot was sent, the server and the network get writeTimeout to process it first.
func (c *Conn) heartbeatDeadline(now, queued, lastRead, lastBusy time.Duration) time.Duration {
	written := time.Duration(c.heartbeatWritten.Load())
	if written < queued {
		return now + c.cfg.HeartbeatTimeout
	}
	deadline := max(written, lastBusy) + c.cfg.HeartbeatTimeout
	if lastChunk := time.Duration(c.lastChunk.Load()); lastChunk > lastRead {
		deadline = max(deadline, lastChunk+c.writeTimeout())
	}
	return deadline
}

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

// expireCalls ends the calls whose timeout is over. It returns the next deadline.
func (c *Conn) expireCalls(now time.Duration) time.Duration {
	for {
		c.mu.Lock()
		due, next := c.table.due(now, now+c.cfg.Timeout)
		c.mu.Unlock()
		if len(due) == 0 {
			return next
		}
		for _, ticket := range due {
			bridge, isBridge := c.nc.(interface{ Holds(id messages.ID) bool }) // it may have read a request that it has not sent
			isHeld := isBridge && bridge.Holds(c.table.id(ticket))
			c.mu.Lock()
			w, cause := c.table.expire(ticket, now, c.cfg.Timeout, c.written.Load(), c.received.Load(), isHeld)
			c.mu.Unlock()
			if w == nil {
				continue
			}
			unsent, isUnsent := cause.(*UnsentError) //nolint:errorlint // expire returns it unwrapped
			if !isUnsent || !w.(Patient).Unsent(ticket, unsent) && c.Forget(ticket) {
				w.End(cause)
			}
		}
	}
}
