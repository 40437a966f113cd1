package tcp

import (
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// partnerWait is how long a write waits for the next one of its connection.
const partnerWait = time.Millisecond

// waitingWrite is a write of a user who is not an administrator. From 20.6 on, a real server looks up the permissions of
// each such write on its own, and processes first what it finds first. So writes that are in flight together change
// places by chance, and those with an exact expected version fail. The writes and the commit of a transaction change
// places for administrators too, because the server first looks up the stream of the transaction.
//
// Here they change places in a fixed way, so that tests can rely on it: a write waits for the next one of the same
// connection, and the later one of the two is processed first. If no other write comes, it is processed alone.
type waitingWrite struct {
	mu      sync.Mutex
	request *core.Request // nil if none waits
	turn    int           // the number of writes that have waited, so that a late timer does not end the wait of another one
}

// submitWrite submits a request that writes to the log.
func (c *session) submitWrite(r *core.Request, size int, u *access.User) error {
	inTransaction := r.Command == messages.TransactionWrite || r.Command == messages.TransactionCommit
	noRights := c.server.users.Anonymous() != nil // a real server then looks nothing up
	if c.server.dialect.Generation < core.Generation20 || noRights || u.IsAdmin() && !inTransaction {
		return c.submit(r, size)
	}
	r.Requester, r.Size = c, size
	if err := c.reserve(size); err != nil {
		return err
	}
	w := &c.partner
	w.mu.Lock()
	defer w.mu.Unlock()
	if first := w.request; first != nil {
		w.request = nil
		c.submitted = append(c.submitted, r, first)
		return nil
	}
	w.request = r
	w.turn++
	turn := w.turn
	time.AfterFunc(partnerWait, func() { c.endWait(turn) })
	return nil
}

// endWait submits the write that waits, if it is that of this turn.
func (c *session) endWait(turn int) {
	w := &c.partner
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.request != nil && w.turn == turn {
		c.server.node.Submit(w.request)
		w.request = nil
	}
}
