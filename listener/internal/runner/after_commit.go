package runner

import (
	"context"
	"log/slog"
	"sync"

	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/invoke"
)

// AfterCommit implements listener.AfterCommit.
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
	state checkpoints.State // that it stores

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
