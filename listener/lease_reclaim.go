package listener

import (
	"context"
	"fmt"
)

// MayReclaimLease is for a Leaser whose Acquire was called with ctx. If it returns true, and the lease is held under the
// owner that was passed to Acquire, Acquire should treat the lease as expired. It must compare the owner in the same step
// as it takes the lease. See Config.ReclaimLease.
//
// The stores of this module do this. A store that wraps one of them only has to pass the context on. With a store that
// does not call MayReclaimLease, the listener waits until the lease expires.
func MayReclaimLease(ctx context.Context) bool {
	may, _ := ctx.Value(reclaimKey{}).(bool)
	return may
}

type reclaimKey struct{}

// withReclaim returns the context for a call of Acquire. A listener that has had the lease does not reclaim it. Otherwise
// two running instances with the same owner would take it from each other forever.
func (l *Listener) withReclaim(ctx context.Context) context.Context {
	return context.WithValue(ctx, reclaimKey{}, l.cfg.ReclaimLease && !l.hadLease)
}

// leaseAdvice says what to do about a wait for the lease.
func (l *Listener) leaseAdvice() string {
	if !l.cfg.ReclaimLease {
		return "this is normal if another instance is running; to continue at once after a crash, " +
			"give each instance a fixed name in Config.Owner and set Config.ReclaimLease"
	}
	return fmt.Sprintf("this is normal if another instance is running, but it must not use the name %q too; "+
		"Config.ReclaimLease takes over only a lease of that name, only at the start, and only if the store supports it", l.cfg.Owner)
}
