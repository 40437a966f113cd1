package lease

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore/listener/internal/problems"
)

// What a listener and its store tell each other about a lease travels in the context, so that it also passes through stores that
// wrap others.

type acquireKey struct{}

// acquireCall belongs to one call of Acquire.
type acquireCall struct {
	mayReclaim bool
	problems   *problems.List
}

func (c acquireCall) in(ctx context.Context) context.Context {
	return context.WithValue(ctx, acquireKey{}, c)
}

// MayReclaim implements listener.MayReclaimLease.
func MayReclaim(ctx context.Context) bool {
	call, _ := ctx.Value(acquireKey{}).(acquireCall)
	return call.mayReclaim
}

// ReportOwner implements listener.ReportLeaseOwner.
func ReportOwner(ctx context.Context, owner string, until time.Time) {
	call, isListener := ctx.Value(acquireKey{}).(acquireCall)
	if isListener {
		call.problems.SetLeaseOwner(owner, until)
	}
}

type failedKey struct{}

// HasFailed reports whether ctx is that of a call of Release after which Run returns an error.
func HasFailed(ctx context.Context) bool {
	hasFailed, _ := ctx.Value(failedKey{}).(bool)
	return hasFailed
}
