package listener

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// leaseUse lets the lease of a partition expire while it is idle, so that an instance does not renew one lease for each partition.
// The lease stays valid until another instance acquires it. A transaction checks that itself, and other calls of the handler renew
// the lease first. The methods do nothing for nil, which a listener without partitions has.
type leaseUse struct {
	mu             sync.Mutex
	active         int  // calls of the handler, or transactions
	wasCalled      bool // the handler, since the last renewal was due
	mayHaveExpired bool
}

// skipsRenewal is called when a renewal is due.
func (u *leaseUse) skipsRenewal() bool {
	if u == nil {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	isIdle := u.active == 0 && !u.wasCalled
	u.wasCalled, u.mayHaveExpired = false, u.mayHaveExpired || isIdle
	return isIdle
}

// add changes the number of active uses.
func (u *leaseUse) add(uses int) {
	if u != nil {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.active += uses
	}
}

// renewIfExpired is called during a use, before the handler.
func (u *leaseUse) renewIfExpired(ctx context.Context, store Store, ttl time.Duration) error {
	lease, isLeased := store.(Lease)
	if u == nil || !isLeased {
		return nil
	}
	u.mu.Lock()
	u.wasCalled = true
	mayHaveExpired := u.mayHaveExpired
	u.mu.Unlock()
	if !mayHaveExpired {
		return nil
	}
	if err := renew(ctx, lease, ttl); err != nil {
		return wrapStoreError(fmt.Errorf("renew the lease: %w", err))
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.mayHaveExpired = false
	return nil
}
