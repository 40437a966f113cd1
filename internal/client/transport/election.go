package transport

import (
	"context"
	"errors"
	"strings"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// mayBeInElection reports whether the node may be a new leader whose reads still miss recent writes. We assume so after
// a reconnect, or a "not leader" or "not ready" reply, until a test shows that it has caught up.
func (t *Transport) mayBeInElection(on *connection) bool {
	// Exclude read-only clients. Checking that a new leader has caught up takes a write, which they must not send.
	return !on.takesAppends.Load() && t.isCluster() && !t.ReadOnly
}

// readAtLeader reports whether r is a read that only the leader may serve, and if so, which stream it reads.
func readAtLeader(r messages.Request) (stream string, ok bool) {
	switch r := r.(type) {
	case *tcpext.PageRequest:
		return readAtLeader(r.Request)
	case *messages.StreamRead:
		return r.Stream, r.RequireLeader
	case *messages.EventRead:
		return r.Stream, r.RequireLeader
	case *messages.AllRead:
		return messages.StreamOf(r), r.RequireLeader
	}
	return "", false
}

// submitAfterElection delays a read until a newly elected leader has caught up. Such a leader may serve stale reads at
// first, but accepts appends only once it is up to date. So we send an empty append, and submit the read when the node
// has processed it. If the user lacks write permission, we learn nothing and submit the read anyway.
func (c *Call) submitAfterElection(stream string) {
	t := c.t
	ctx, cancel := context.WithTimeout(t.running, t.Timeout)
	defer cancel()

	// Send the test append to a dummy stream if this is a system stream ("$..."), which few users may write to.
	if strings.HasPrefix(stream, "$") {
		stream = tcpext.LeaderQuestion
	}
	on := t.live.Load()
	proof := &emptyAppend{messages.Append{Stream: stream, Expected: expectNever, RequireLeader: true}}
	_, err := t.lastByAppending(ctx, c.credentials, proof)

	switch {
	case errors.Is(err, ErrRetriesExhausted) || errors.Is(err, ErrDisconnected) || errors.Is(err, ErrQueueFull):
		c.finish(err)
	case errors.Is(err, conn.ErrTimeout) || errors.Is(err, context.DeadlineExceeded):
		c.mu.Lock()
		c.conn = on
		c.ticket = 0
		c.attempts++
		c.mu.Unlock()

		cause := &shortError{"waiting for the leader to take appends: " + err.Error(), conn.ErrTimeout}
		c.fail(cause, declined)
	default:
		// Send the read, and skip this test for later reads on the connection. Either the leader has caught up, or
		// waiting won't tell us, say because the user may not send our test append.
		if on != nil {
			on.takesAppends.Store(true)
		}
		t.submit(c)
	}
}
