package bridge

import (
	"errors"
	"sync"

	"github.com/goeventstore/eventstore/messages"
)

// waitingAppends tracks the appends that are queued until the previous gRPC call finishes, and their total size.
type waitingAppends struct {
	mu    sync.Mutex // guards the fields below
	ids   map[messages.ID]struct{}
	bytes int
}

var errBacklog = errors.New("too many appends wait for the server, although their callers have given up")

// hold adds an append to our count of queued, unsent appends. It does not block, however many are queued, so it is up
// to the client to limit how much it sends.
func (b *Bridge) hold(a pendingAppend) {
	w := &b.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ids[a.id] = struct{}{}
	w.bytes += a.bytes
	// Disconnect a client that has queued more than twice its allowed bytes. Rejecting only this append is not safe:
	// later appends could be stored before the client resends it, which would break their order.
	if w.bytes/2 > max(b.cfg.AppendBytes, messages.MaxFrame) {
		b.fail(errBacklog)
	}
}

// markStarted records that this gRPC call may now send its appends, and removes them from our count of queued appends.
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
