package listener

import (
	"context"
	"log/slog"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/invoke"
)

// AfterCommit registers a function to be called once the handler's transaction is committed, for example to invalidate a
// cache. Pass the context of a [NewTx] or [NewTxBatch] handler, before the handler returns. With any other context, f is
// called immediately.
//
// The functions are called in order, before [Listener.WaitFor] returns for their events and before the next transaction,
// and never after a rollback of the whole transaction. A panic is logged. If the reply to a commit is lost, they are called
// when the next transaction shows that it took effect. They are not called if the process crashes, stops or loses its
// lease before that, so use a table in the transaction for work that must not be lost.
func AfterCommit(ctx context.Context, f func()) {
	c, ok := ctx.Value(committedKey{}).(*committed)
	if !ok {
		f()
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.functions = append(c.functions, f)
}

type committedKey struct{}

// committed is what happens after the commit of a transaction.
type committed struct {
	at eventstore.Checkpoint // that it stores

	mu        sync.Mutex
	functions []func()
}

// run calls the functions, including those that they register. c may be nil.
func (c *committed) run(ctx context.Context, log *slog.Logger, name string) {
	for c != nil {
		c.mu.Lock()
		functions := c.functions
		c.functions = nil
		c.mu.Unlock()
		if len(functions) == 0 {
			return
		}
		for _, f := range functions {
			err := invoke.Handler(func() error {
				f()
				return nil
			})
			if err != nil {
				log.LogAttrs(ctx, slog.LevelError, "a function of AfterCommit panicked", slog.String("listener", name), slog.Any("err", err), invoke.Stack(err))
			}
		}
	}
}
