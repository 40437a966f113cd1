package listener

import (
	"context"
	"fmt"
)

// MayReclaimLease reports whether the listener asks to take over a lease that is held under its own owner name; see
// [Config.ReclaimLease]. A [Leaser] calls it from Acquire, with the context that Acquire received. If it returns true,
// Acquire should treat a lease with the same owner as expired, and must compare the owner atomically with taking the
// lease.
//
// All stores in this module that grant leases do this, and a store that wraps one of them only has to pass the context
// on. With a store that does not call MayReclaimLease, the listener waits for the lease to expire.
func MayReclaimLease(ctx context.Context) bool {
	may, _ := ctx.Value(reclaimKey{}).(bool)
	return may
}

type reclaimKey struct{}

// withReclaim returns the context for a call of Acquire. A listener that has had the lease does not reclaim it. Otherwise
// two running instances with the same owner would take it from each other forever.
func (h *leaseHolder) withReclaim(ctx context.Context) context.Context {
	return context.WithValue(ctx, reclaimKey{}, h.cfg.ReclaimLease && !h.hadLease)
}

// leaseAdvice says what to do about a wait for the lease.
func (cfg *Config) leaseAdvice() string {
	if !cfg.ReclaimLease {
		return "this is normal if another instance is running; to resume immediately after a crash, " +
			"give each instance a fixed name in Config.Owner and set Config.ReclaimLease"
	}
	return fmt.Sprintf("this is normal if another instance is running, but it must not also use the name %q; "+
		"Config.ReclaimLease takes over only a lease with that owner, only at startup, and only if the store supports it", cfg.Owner)
}
