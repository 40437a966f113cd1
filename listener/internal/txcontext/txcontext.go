// Package txcontext tells an SQL store what it must know about the listener that calls its InTx. That travels in the
// context, so that it passes through stores that wrap another one.
package txcontext

import (
	"context"
	"time"
)

// Listener describes the listener that begins a transaction. A program's own call of InTx has the zero value.
type Listener struct {
	// IdleLimit is how long the transaction may send nothing before the database ends it, or 0 for no limit.
	IdleLimit time.Duration
	// StatementLimit is how long a statement may take once the checkpoint is locked, or 0 for the setting of the database.
	StatementLimit time.Duration
	// HoldsEvents is true under RetryThenHold, where an event that is blamed by mistake is only delayed.
	HoldsEvents bool
}

type key struct{}

// With returns the context for a call of InTx.
func With(ctx context.Context, l Listener) context.Context { return context.WithValue(ctx, key{}, l) }

// From returns what was passed to With.
func From(ctx context.Context) Listener {
	l, _ := ctx.Value(key{}).(Listener)
	return l
}
