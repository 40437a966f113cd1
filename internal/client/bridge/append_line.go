package bridge

import (
	"errors"
	"sync"

	"github.com/goeventstore/eventstore/messages"
)

// waitingAppends has the appends whose call waits for an earlier one. The read loop never waits with them. Instead, clients
// limit what they have in flight, and ours does not repeat an append that waits here.
type waitingAppends struct {
	mu    sync.Mutex // guards the fields below
	ids   map[messages.ID]struct{}
	bytes int
}

var errBacklog = errors.New("too many appends wait for the server, although their callers have given up")

// hold notes that an append waits. It ends the bridge if far more waits than the client may have in flight. A refusal would let
// later appends overtake this one.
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

// begin notes that the appends of the call no longer wait.
func (c *batchCall) begin() {
	w := &c.b.waiting
	c.mu.Lock()
	defer c.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	c.hasBegun = true
	for _, a := range c.pending {
		delete(w.ids, a.id)
		w.bytes -= a.bytes
	}
}

// Holds reports whether a request waits in the bridge. Package conn then treats it as not written, and extends its timeout.
func (p pipeEnd) Holds(id messages.ID) bool {
	w := &p.b.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	_, found := w.ids[id]
	return found
}
