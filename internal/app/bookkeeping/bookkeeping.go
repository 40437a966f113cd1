// Package bookkeeping holds the code shared by the packages that keep checkpoints, leases and snapshots in streams.
package bookkeeping

import "context"

type markKey struct{}

// Mark returns a context for background calls, such as the renewal of a lease. They get no spans, because each would
// start a trace of its own.
func Mark(ctx context.Context) context.Context { return context.WithValue(ctx, markKey{}, true) }

// IsMarked reports whether ctx comes from Mark.
func IsMarked(ctx context.Context) bool { return ctx.Value(markKey{}) != nil }
