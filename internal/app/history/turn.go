package history

import (
	"context"
	"sync"

	"github.com/goeventstore/eventstore"
)

// turns has an entry for each client with a call of inTurn that is not done.
var turns = struct {
	sync.Mutex
	of map[*eventstore.Client]*turn
}{of: map[*eventstore.Client]*turn{}}

type turn struct {
	taken chan struct{} // holds a value while a caller has the turn
	users int           // callers that have the turn or wait for it; guarded by turns
}

// inTurn waits until no other reader of the client reads a large record for this package. A server closes a connection on
// which more than 10 MiB wait to be sent. All readers check their marks after a reconnect, so a few large records would
// otherwise end each new connection.
func inTurn(ctx context.Context, c *eventstore.Client) (done func(), err error) {
	turns.Lock()
	t := turns.of[c]
	if t == nil {
		t = &turn{taken: make(chan struct{}, 1)}
		turns.of[c] = t
	}
	t.users++
	turns.Unlock()
	leave := func() {
		turns.Lock()
		defer turns.Unlock()
		if t.users--; t.users == 0 {
			delete(turns.of, c)
		}
	}
	select {
	case t.taken <- struct{}{}:
		return func() { <-t.taken; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, ctx.Err()
	}
}
