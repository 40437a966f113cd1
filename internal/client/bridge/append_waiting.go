package bridge

import (
	"errors"
	"sync"

	"github.com/goeventstore/eventstore/messages"
)

// waitingAppends tracks the appends that wait for the previous gRPC call to finish, so that they cannot overtake it.
type waitingAppends struct {
	mu    sync.Mutex // guards the fields below
	ids   map[messages.ID]struct{}
	bytes int
}

var errBacklog = errors.New("too many appends wait for the server, although their callers have given up")

// hold counts an append as waiting to be sent. It never blocks, so the sender must limit its own appends in flight.
func (b *Bridge) hold(a pendingAppend) {
	w := &b.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ids[a.id] = struct{}{}
	w.bytes += a.bytes
	// If the waiting appends exceed twice what the client may have in flight, disconnect it. We cannot reject just this
	// append: later appends might be stored before the client resends it, which would break their order.
	if w.bytes/2 > max(b.cfg.AppendBytes, messages.MaxFrame) {
		b.fail(errBacklog)
	}
}

// markStarted records that the previous gRPC call has finished, so this call's appends no longer count as waiting.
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
