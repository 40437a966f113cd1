package bridge

import (
	"errors"
	"sync"

	"github.com/goeventstore/eventstore/messages"
)

// waitingAppends is the backlog of appends that cannot be sent until the previous gRPC call has all its replies.
type waitingAppends struct {
	mu    sync.Mutex // guards the fields below
	ids   map[messages.ID]struct{}
	bytes int
}

var errBacklog = errors.New("too many appends wait for the server, although their callers have given up")

// hold adds an append to the backlog. There is no backpressure, so clients must limit how much they have in flight.
func (b *Bridge) hold(a pendingAppend) {
	w := &b.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ids[a.id] = struct{}{}
	w.bytes += a.bytes
	// Disconnect a client whose backlog is far beyond its limit on bytes in flight. Rejecting only this append would
	// break the order, because later appends could still be stored.
	if w.bytes/2 > max(b.cfg.AppendBytes, messages.MaxFrame) {
		b.fail(errBacklog)
	}
}

// markStarted records that it is this call's turn, so its appends no longer count toward the backlog of unsent ones.
func (c *batchCall) markStarted() {
	w := &c.b.waiting
	c.mu.Lock()
	defer c.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()

	c.hasStarted = true
	for _, a := range c.pending {
		delete(w.ids, a.id)
		w.bytes -= a.bytes
	}
}

// Holds reports whether a request waits in the bridge. Package conn then treats it as unsent, and extends its timeout.
func (p pipeEnd) Holds(id messages.ID) bool {
	w := &p.b.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	_, found := w.ids[id]
	return found
}
