// Package txcontext tells an SQL store what it must know about the listener that calls its InTx or Acquire. That
// travels in the context, so that it passes through stores that wrap another one.
package txcontext

import (
	"context"
	"time"
)

// Listener describes the listener that calls the store. A program's own call has the zero value.
type Listener struct {
	// IdleLimit is how long the transaction may send nothing before the database ends it, or 0 for no limit.
	IdleLimit time.Duration
	// StatementLimit is how long a statement may take once the checkpoint is locked, or 0 for the setting of the
	// database.
	StatementLimit time.Duration
	// HoldsEvents is true under RetryThenHold, where an event that is blamed by mistake is only delayed.
	HoldsEvents bool
	// HasTransactions tells Acquire that the handler's changes are committed together with the checkpoint. The other
	// fields are for InTx.
	HasTransactions bool
}

type key struct{}

// With returns the context for a call of InTx or Acquire.
func With(ctx context.Context, l Listener) context.Context { return context.WithValue(ctx, key{}, l) }

// From returns what was passed to With.
func From(ctx context.Context) Listener {
	l, _ := ctx.Value(key{}).(Listener)
	return l
}
