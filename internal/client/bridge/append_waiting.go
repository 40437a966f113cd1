package bridge

import (
	"errors"
	"sync"

	"github.com/goeventstore/eventstore/messages"
)

// waitingAppends tracks the appends that we have accepted from the client but not sent yet. They wait because their
// gRPC call is queued behind an earlier call.
//
// We apply no backpressure: we keep reading the client's requests however many appends wait. The set is still bounded,
// for two reasons. Clients limit their requests in flight, and our client does not retry an append that is in this set.
type waitingAppends struct {
	mu    sync.Mutex // guards the fields below
	ids   map[messages.ID]struct{}
	bytes int
}

var errBacklog = errors.New("too many appends wait for the server, although their callers have given up")

// hold adds an append to the backlog of appends that wait for an earlier gRPC call. If the backlog grows far beyond the
// client's limit on bytes in flight, hold shuts down the bridge. Rejecting only this append would let later appends
// overtake it.
func (b *Bridge) hold(a pendingAppend) {
	w := &b.waiting
	w.mu.Lock()
	defer w.mu.Unlock()

	w.ids[a.id] = struct{}{}
	w.bytes += a.bytes
	if w.bytes/2 > max(b.cfg.AppendBytes, messages.MaxFrame) {
		b.fail(errBacklog)
	}
}

// markStarted marks the call as started, and removes its appends from the set of waiting appends.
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

// Holds reports whether a request waits in the bridge. Package conn then treats it as not written, and extends its
// timeout.
func (p pipeEnd) Holds(id messages.ID) bool {
	w := &p.b.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	_, found := w.ids[id]
	return found
}
