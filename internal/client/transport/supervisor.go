package transport

import (
	"cmp"
	"context"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

const (
	// stableAfter is how long a connection must last to count as stable. When a stable connection is lost, the
	// supervisor dials again at once. Otherwise it pauses first, because the server may accept and close connections in
	// a loop. The pauses grow while no call gets a reply.
	stableAfter = time.Second
	// hintLifetime is how long the supervisor looks for the leader after the last hint. After the same time without an
	// attempt to move, the pauses between these attempts are short again.
	hintLifetime = 10 * time.Second
)

// supervise keeps the transport connected until ctx ends. It is the only goroutine that replaces the connection. When a
// reply says that the current node does not lead, it looks for the leader. Such a hint comes from a call or from the
// leader check.
//
// # States
//
//	state         event                                     next state
//	connected     the node does not lead or is not ready    searching
//	searching     the client has moved to another node      connected
//	searching     the current node confirms that it leads   connected
//	searching     no hint for hintLifetime                  connected
//	connected     the connection ends                       reconnecting
//	searching     the connection ends                       reconnecting
//	reconnecting  there is a new connection                 connected
//	any           ctx ends                                  supervise returns
//
// The variable lastHintAt is zero unless the state is searching. In this state, the supervisor tries to move to another
// node, pauses, and tries again. It does not need a new hint for each attempt, because the calls that could bring one
// are pausing too.
func (t *Transport) supervise(ctx context.Context, c *conn.Conn) {
	waits, moveWaits := t.Backoff(), t.Backoff()
	connected := time.Now()
	var lastHint hint
	var firstHintAt, lastHintAt, pauseEnd time.Time
	pauseTimer, isPausing := time.NewTimer(time.Hour), false
	pauseTimer.Stop() // until the first pause
	defer pauseTimer.Stop()
	leaderChecks := t.leaderChecks()
	apply := func(h hint) {
		switch h.leader {
		case nil:
			if firstHintAt.Before(connected) {
				firstHintAt = time.Now()
			}
			h.lasting = time.Since(firstHintAt) >= stableAfter
			lastHint, lastHintAt = h, time.Now()
		case c:
			lastHintAt = time.Time{}
		}
	}
	for c != nil {
		select {
		case <-c.Done(): // all calls that were sent on c are queued or settled by now
			lastHintAt = time.Time{}
			t.markDisconnected(c, c.Err())
			stable := time.Since(connected) >= stableAfter
			t.reportFailure(c.Addr(), stable)
			if _, received := c.Bytes(); stable || received > t.greeting { // the server works, so the pauses must not grow
				waits = t.Backoff()
			}
			if !stable && t.pause(ctx, waits, connected) != nil {
				return
			}
			c = t.reconnect(ctx, waits)
			connected = time.Now()
			continue
		case <-ctx.Done():
			c.Close()
			return
		case <-leaderChecks:
			t.checkLeader(c)
			continue
		case <-pauseTimer.C:
			isPausing = false
			// The last attempt may have taken as long as the pause. Handle the events of that time first, in a fixed
			// order.
			select {
			case <-leaderChecks:
				t.checkLeader(c)
			default:
			}
			select {
			case h := <-t.hints:
				apply(h)
			default:
			}
		case h := <-t.hints:
			apply(h)
		}
		switch {
		case isPausing || lastHintAt.IsZero():
			continue
		case time.Since(lastHintAt) >= hintLifetime:
			lastHintAt = time.Time{}
			continue
		case time.Since(pauseEnd) >= hintLifetime:
			moveWaits = t.Backoff()
		}
		begun := time.Now()
		if next := t.moveToNode(ctx, c, lastHint, moveWaits); next != nil {
			c, connected, lastHintAt = next, time.Now(), time.Time{}
		}
		isPausing, pauseEnd = true, begun.Add(nextInterval(moveWaits))
		pauseTimer.Reset(time.Until(pauseEnd))
	}
}

// nextInterval returns the next interval of waits. If waits has ended, it starts again.
func nextInterval(waits backoff.BackOff) time.Duration {
	d := waits.NextBackOff()
	if d == backoff.Stop {
		waits.Reset()
		return stableAfter
	}
	return d
}

// pause waits for the next interval. The time since begun, when the last attempt began, counts as a part of it.
func (t *Transport) pause(ctx context.Context, waits backoff.BackOff, begun time.Time) error {
	return pause.For(ctx, time.Until(begun.Add(nextInterval(waits))))
}

// reconnect dials until it succeeds, and publishes the connection. It returns nil when ctx ends first.
func (t *Transport) reconnect(ctx context.Context, waits backoff.BackOff) *conn.Conn {
	for {
		begun := time.Now()
		c, _, err := t.dialNext(ctx)
		if err == nil {
			err = t.probeAfterReconnect(ctx, c)
		}
		if err == nil {
			if t.HasConnected() {
				t.reconnects.Add(1)
			}
			t.publish(c)
			return c
		}
		if ctx.Err() != nil {
			return nil
		}
		if t.HideAddr != nil && !t.HasConnected() {
			err = cmp.Or(t.HideAddr(err), err)
		}
		t.markDisconnected(nil, err)
		if t.pause(ctx, waits, begun) != nil {
			return nil
		}
	}
}

// publish makes c the present connection. Before new calls can use it, publish sends the queued calls, in the order in
// which they were made. It also sends the delayed calls, because only the server of the previous connection needed
// time.
func (t *Transport) publish(c *conn.Conn) {
	state := State{Phase: Connected, Addr: c.Addr()}
	_, t.greeting = c.Bytes()
	t.streams.updateServer()
	t.streams.setDisconnected(false)
	t.mu.Lock()
	if t.closed {
		t.mu.Unlock()
		return
	}
	select {
	case <-t.hints: // drop a hint about the previous connection
	default:
	}
	t.live.Store(nil) // a call that sees the new number must not use the previous connection
	// The first connection keeps the initial number. Otherwise work that began before it would see a reconnect, and
	// would fail or start over although all its replies came from one server.
	if t.HasConnected() {
		t.connection.Add(1)
	}
	t.hasReached.Store(true)
	t.queueDelayed()
	for call := t.queue.first(); call != nil; call = t.queue.first() {
		if !call.sendOn(c) {
			break // c has ended already, and the next connection gets the other calls
		}
		t.queue.remove(call)
	}
	t.live.Store(c)
	t.setState(state)
	t.mu.Unlock()
	t.logState(state)
	if t.Observer.Connected != nil {
		t.Workers.Call(func() { t.Observer.Connected(c.Addr()) })
	}
}

// markDisconnected sets the phase Reconnecting. c is the connection that has ended, or nil after a failed attempt to
// reconnect.
func (t *Transport) markDisconnected(c *conn.Conn, cause error) {
	state := State{Phase: Reconnecting, Err: cause}
	t.mu.Lock()
	t.live.Store(nil)
	if c != nil {
		t.connection.Add(1)
		t.past.add(c)
	}
	closed := t.closed
	if !closed {
		t.setState(state)
	}
	t.mu.Unlock()
	if c != nil {
		t.streams.setDisconnected(true)
	}
	if !closed {
		t.logState(state)
	}
	if c != nil {
		t.reportDisconnected(c, cause)
	}
}

func (t *Transport) reportDisconnected(c *conn.Conn, cause error) {
	if t.Observer.Disconnected != nil {
		t.Workers.Call(func() { t.Observer.Disconnected(c.Addr(), cause) })
	}
}

// disconnectCause returns why there is no connection, or nil if there is one.
func (t *Transport) disconnectCause() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.live.Load() != nil {
		return nil
	}
	return t.state.Err
}

// waitForConnection returns the present connection, and waits for one until ctx ends.
func (t *Transport) waitForConnection(ctx context.Context) (*conn.Conn, error) {
	for {
		t.mu.Lock()
		closed, changed, cause, c := t.closed, t.changed, t.state.Err, t.live.Load()
		t.mu.Unlock()
		switch {
		case closed:
			return nil, ErrClosed
		case c != nil && c.Err() == nil: // c may have ended before the supervisor noticed
			return c, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, pause.ContextError(ctx, cause)
		}
	}
}
