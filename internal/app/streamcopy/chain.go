package streamcopy

import (
	"context"
	"sync/atomic"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// chain pipelines appends to any streams, in order, on one connection. It sends each append once and stops at the first
// failure. The caller limits how many are in flight and retries those that fail. A chain is not safe for concurrent
// use.
type chain struct {
	conn transport.Pinned
	id   uint64 // tags the appends, so that our gRPC code can keep them in order; 0 if the protocol has no such tags

	hasFailed atomic.Bool // an append has failed or timed out
	// replies counts the replies received. We number each reply with it, to check whether they arrive in order.
	replies atomic.Int64
	// changed wakes the goroutine that is waiting for results, whenever an append completes. Its capacity is 1.
	changed chan struct{}
}

// lastChainID numbers the chains of the process, because several copies can share a connection.
var lastChainID atomic.Uint64

// chainLink is an append of a chain. Its fields are set once done is true.
type chainLink struct {
	chain    *chain
	stored   bool  // false means only that the server has not confirmed the append
	position int64 // log position of the last event; not positive if the server does not report it
	conflict bool  // the server has rejected the expected version
	reply    int64 // is 1 if this append was the first in its chain to get a reply, 2 if the second, and so on
	done     atomic.Bool
}

// newChain returns a chain on the connection in use.
func newChain(s transport.Session) *chain {
	c := &chain{conn: s.Pin(), changed: make(chan struct{}, 1)}
	if s.Protocol().Chains {
		c.id = lastChainID.Add(1)
	}
	return c
}

// isBroken reports whether the chain sends no further appends.
func (c *chain) isBroken() bool { return c.hasFailed.Load() || !c.conn.CanWrite() }

// send sends an append to the leader, unless the chain is broken. It does not keep m.
func (c *chain) send(m *messages.Append) *chainLink {
	if c.isBroken() {
		l := &chainLink{chain: c}
		l.End(nil)
		return l
	}
	return c.sendRegardless(m)
}

// sendRegardless sends an append even if an earlier one in the chain has failed. We need that to test whether a server
// replies in order, because the test uses appends that fail on purpose.
func (c *chain) sendRegardless(m *messages.Append) *chainLink {
	l := &chainLink{chain: c}
	m.RequireLeader = true
	var r messages.Request = m
	if c.id != 0 {
		r = tcpext.Chained{Append: m, Chain: c.id}
	}

	if err := c.conn.Call(r, l); err != nil {
		l.End(err)
	}
	return l
}

// wait waits for the reply, the client's timeout or the loss of the connection. It fails only if ctx is done.
func (l *chainLink) wait(ctx context.Context) error {
	for !l.done.Load() {
		select {
		case <-l.chain.changed:
		case <-ctx.Done():
			return pause.ContextError(ctx, nil)
		}
	}
	return nil
}

// Reply implements conn.Waiter.
func (l *chainLink) Reply(command messages.Command, body []byte) {
	var m messages.AppendCompleted
	l.reply = l.chain.replies.Add(1)
	if command == messages.WriteEventsCompleted && m.Decode(body) == nil {
		l.stored = m.Result == messages.Success
		l.position = m.Commit
		l.conflict = m.Result == messages.WrongExpectedVersion
	}
	l.End(nil)
}

// End implements conn.Waiter.
func (l *chainLink) End(error) {
	if !l.stored {
		l.chain.hasFailed.Store(true)
	}

	l.done.Store(true)
	wake.Up(l.chain.changed)
}

// Unsent implements conn.Patient. The connection is closed if the server reads nothing.
func (*chainLink) Unsent(conn.Ticket, *conn.UnsentError) bool { return true }
