package tcp

import (
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// reorderDelay is how long a write is delayed so that the next write on its connection can overtake it.
const reorderDelay = time.Millisecond

// delayedWrite delays a write so that the next write on the same connection is processed first. If no other write
// arrives in time, the delayed write is processed alone.
//
// This imitates EventStoreDB 20.6 and later, which checks the permissions of concurrent writes independently and so
// reorders them at random. Writes with an exact expected version then fail. We reorder in a fixed way, so that tests
// can rely on it.
type delayedWrite struct {
	mu       sync.Mutex
	request  *core.Request // the delayed write, or nil
	sequence int           // numbers the delayed writes, so that a stale timer cannot release a newer write
}

// submitWrite passes a write request to the log writer. It deliberately swaps some consecutive writes, so that tests
// see the reordering that can happen in EventStoreDB 20.6 and later.
func (c *session) submitWrite(r *core.Request, size int, u *access.User) error {
	// EventStoreDB reorders writes while they wait for a permission lookup, so keep the order of writes that need none.
	// An administrator needs a lookup only within a transaction, to find the transaction's stream.
	inTransaction := r.Command == messages.TransactionWrite || r.Command == messages.TransactionCommit
	authDisabled := c.server.users.Anonymous() != nil // then EventStoreDB has no permissions to look up
	keepsOrder := c.server.dialect.Generation < core.Generation20 || authDisabled || (u.IsAdmin() && !inTransaction)
	if keepsOrder {
		return c.submit(r, size)
	}

	r.Requester = c
	r.Size = size
	if err := c.reserve(size); err != nil {
		return err
	}

	w := &c.delayed
	w.mu.Lock()
	defer w.mu.Unlock()
	if first := w.request; first != nil {
		w.request = nil
		c.submitted = append(c.submitted, r, first)
		return nil
	}

	w.request = r
	w.sequence++
	sequence := w.sequence
	time.AfterFunc(reorderDelay, func() { c.submitDelayed(sequence) })
	return nil
}

// submitDelayed submits the delayed write with the given number. It does nothing if that write was already submitted.
func (c *session) submitDelayed(sequence int) {
	w := &c.delayed
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.request != nil && w.sequence == sequence {
		c.server.node.Submit(w.request)
		w.request = nil
	}
}
