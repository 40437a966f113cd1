package lease

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/problems"
)

// ErrTaken is the error of Borrow if another instance keeps the lease.
var ErrTaken = errors.New("another instance is handling events")

// loan shares the lease that Run has acquired with callers of Borrow.
type loan struct {
	leased    context.Context //nolint:containedctx // it lasts as long as the lease
	borrowers sync.WaitGroup
}

// lend makes the lease that Run has acquired available to Borrow. Call stop after leased is canceled. It waits for the
// borrowers, so that the lease is not released while they work.
func (h *Holder) lend(leased context.Context) (stop func()) {
	l := &loan{leased: leased}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.loan = l
	if h.onAcquired != nil {
		h.onAcquired()
	}

	return func() {
		h.mu.Lock()
		h.loan = nil
		h.mu.Unlock()
		l.borrowers.Wait()
	}
}

// Borrow makes sure that no other instance works under the runner's name until giveBack is called. It shares the lease
// of Run, or else acquires its own, for which it waits as long as the lease of a crashed instance can last. It calls
// lost if the lease is lost early. The store must have leases, and the runner must be paused.
//
//nolint:contextcheck // the context of a lease belongs to whoever has acquired it
func (h *Holder) Borrow(ctx context.Context, lost func()) (giveBack func(), err error) {
	leased, end := h.joinRun(nil)
	if leased == nil {
		leased, end, err = h.awaitLease(ctx)
		if err != nil {
			return nil, err
		}
	}

	h.BeginUse()
	h.patches.Add(1)
	stop := context.AfterFunc(leased, lost)
	return func() {
		stop()
		h.patches.Add(-1)
		h.EndUse()
		end()
	}, nil
}

// awaitLease acquires a lease for Borrow, or shares the lease of Run if Run gets it first. Acquire also blocks while
// the store is down, so a timeout results in ErrTaken only if the store has answered before and after the wait.
func (h *Holder) awaitLease(ctx context.Context) (leased context.Context, end func(), _ error) {
	err := h.checkStore(ctx)
	if err != nil {
		return nil, nil, errkind.FromStore(err)
	}

	waiting, cancel := context.WithTimeout(ctx, h.cfg.LeaseTTL+h.cfg.LeaseTTL/2)
	defer cancel()
	leased, end = h.joinRun(cancel)
	if leased == nil {
		leased, end, err = h.acquireOwn(ctx, waiting)
	}
	if leased == nil {
		leased, end = h.joinRun(nil) // Run may have got it first
	}
	if leased != nil {
		return leased, end, nil
	}

	hasWaitedInVain := waiting.Err() != nil && ctx.Err() == nil
	if hasWaitedInVain {
		err = h.checkStore(ctx)
		if err == nil {
			return nil, nil, ErrTaken
		}
	}
	return nil, nil, errkind.FromStore(fmt.Errorf("acquire the lease: %w", err))
}

// joinRun registers a borrower of the lease that Run has. It returns the context of the lease, and a function that
// unregisters the borrower. If Run has no lease, it returns nil, and onAcquired is called once Run gets one.
func (h *Holder) joinRun(onAcquired func()) (leased context.Context, end func()) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.onAcquired = onAcquired
	if h.loan == nil || h.loan.leased.Err() != nil {
		return nil, nil
	}
	h.loan.borrowers.Add(1)
	return h.loan.leased, h.loan.borrowers.Done
}

// acquireOwn acquires a lease for Borrow, and keeps renewing it until end is called, even after ctx is done. The
// context waiting limits the wait for the lease.
func (h *Holder) acquireOwn(ctx, waiting context.Context) (leased context.Context, end func(), _ error) {
	lease, err := h.cfg.Acquire(bookkeeping.Mark(waiting), h.cfg.CheckpointName(), h.cfg.Owner, h.cfg.LeaseTTL)
	if err != nil {
		return nil, nil, err
	}

	requested := time.Now()
	err = renew(ctx, lease, h.cfg.LeaseTTL)
	if err != nil {
		release(ctx, lease)
		return nil, nil, err
	}

	leased, stopRenewing := h.startRenewing(context.WithoutCancel(ctx), lease, requested)
	return leased, func() {
		stopRenewing()
		h.problems.Forget(problems.RenewFails) // there may be no later renewal that would clear it
		release(ctx, lease)
	}, nil
}
