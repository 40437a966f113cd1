package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// ErrFenced says that this instance has lost its lease, or may have lost it. The store did not save the checkpoint.
var ErrFenced = errors.New("the lease is lost")

// Leaser is a Store with leases. The lease of a name is the right to run the listener with that name. So you can
// start several instances of a listener, in one process or many: one works, and the others wait to replace it. Run
// acquires the lease, and uses it as its store.
//
// A lease is free, held or expired:
//
//	free, expired -> held     an instance acquires the lease. The store gives the lease a new token
//	held          -> held     the instance renews the lease, every third of Config.LeaseTTL and with each save
//	held          -> held     a new instance with the same owner reclaims the lease, with a new token
//	held          -> free     Run returns and releases the lease
//	held          -> expired  the lease was not renewed for Config.LeaseTTL
//
// When Run returns, another instance continues within a tenth of Config.LeaseTTL. When an instance crashes or loses
// its connection to the store, another one continues after Config.LeaseTTL. It begins at the last saved checkpoint,
// so the events after that are handled again. With NewTx each result is still stored exactly once.
//
// What is promised:
//
//   - An instance that has lost its lease cannot save a checkpoint. The store compares the token in the same step,
//     and returns ErrFenced. This holds however long the instance was suspended, and does not depend on clocks.
//   - With NewTx the token is compared in the transaction of the handler, under a lock that lasts until the commit.
//     So the results of two instances are never mixed.
//   - The context of the handler ends when a fifth of Config.LeaseTTL is left before another instance can acquire the
//     lease. This does not hold for a lease that is reclaimed, see Config.ReclaimLease.
//
// What is not promised: a handler that ignores its context, or a process that was suspended, can still be working
// when the next instance begins. Its effects outside of a transaction can then happen late, and more than once. After a
// machine was suspended, the listener finds out within a fifteenth of Config.LeaseTTL that it has lost the lease. Use
// NewTx if this matters.
type Leaser interface {
	// Acquire waits until the lease of name is free or expired, and takes it for ttl. Each call makes a new lease.
	// owner is shown to people, and two instances may use the same. Acquire may call MayReclaimLease, and
	// ReportLeaseOwner while it waits.
	Acquire(ctx context.Context, name, owner string, ttl time.Duration) (Lease, error)
}

// Lease is a Store for one name, and for as long as this instance holds the lease. Its methods compare the token of
// the lease in the same step as they change the store. They return ErrFenced when another instance has acquired the
// lease since. The lease of a TxStore[T] is a TxStore[T] too. The methods are safe for concurrent use, and return
// when their context ends.
type Lease interface {
	Store
	// Renew extends the lease to ttl from now.
	Renew(ctx context.Context) error
	// Release makes the lease free, so that another instance can acquire it at once.
	Release(ctx context.Context) error
}

// ReportLeaseOwner is for a Leaser whose Acquire waits with ctx. It says who has the lease, and when Acquire takes it
// if nobody renews it before. Listener.Status and the log then say so too.
func ReportLeaseOwner(ctx context.Context, owner string, until time.Time) {
	if report, ok := ctx.Value(leaseOwnerKey{}).(func(leaseOwner)); ok {
		report(leaseOwner{name: owner, until: until})
	}
}

// leaseOwnerKey is the key of the function to which ReportLeaseOwner passes its arguments.
type leaseOwnerKey struct{}

// leaseOwner is the instance for which this one waits. The zero value says that the store has not named it.
type leaseOwner struct {
	name  string
	until time.Time
}

func (o leaseOwner) next() string {
	if !time.Now().Before(o.until) { // it is not known, or the store does not answer any more
		return problemTexts[leaseTaken].next
	}
	return fmt.Sprintf("the listener begins when %q releases the lease, or at %s if the lease is not renewed before",
		o.name, o.until.Format(time.RFC3339))
}

// errNoLease ends the work of an instance that has lost its lease, or may have lost it. It is not the same as
// ErrFenced, because a handler can return ErrFenced from another store.
var errNoLease = errors.New("no lease")

// wrapFenced adds errNoLease to an ErrFenced that the store of a sink has returned.
func wrapFenced(err error) error {
	if errors.Is(err, ErrFenced) {
		return fmt.Errorf("%w: %w", errNoLease, err)
	}
	return err
}

// wrapStoreError is wrapFenced, and makes other errors storeErrors unless they are final.
func wrapStoreError(err error) error {
	if errors.Is(err, ErrFenced) || isFinal(err) {
		return wrapFenced(err)
	}
	return storeError{err}
}

// runLeased waits for the lease and works, again after each loss of the lease. It returns when the work ends for
// another reason.
func (l *Listener) runLeased(ctx context.Context, store Leaser) error {
	waits := pause.Endless(l.cfg.Backoff())
	for {
		began := time.Now()
		err := l.holdLease(ctx, store)
		if !errors.Is(err, errNoLease) {
			return err
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // without the lease there is nothing to save
		}
		l.update(func(s *Status) { s.State, s.LastError = StateWaiting, err })
		l.report(leaseFails, err)
		if time.Since(began) > l.cfg.LeaseTTL {
			waits = pause.Endless(l.cfg.Backoff()) // the losses were not in quick succession
		}
		if pause.For(ctx, waits.NextBackOff()) != nil {
			return nil //nolint:nilerr // as above
		}
	}
}

// holdLease acquires the lease and works until the lease is lost or the work ends.
func (l *Listener) holdLease(ctx context.Context, store Leaser) error {
	l.update(func(s *Status) { s.State, l.backlog = StateWaiting, backlog{} })
	lease, err := l.acquire(ctx, store)
	if err != nil {
		return l.wrapAcquireError(err)
	}
	// Acquire does not say when the lease began. Renew does: the lease lasts at least for ttl from before the call.
	requested := time.Now()
	first, cancel := context.WithTimeout(bookkeeping.Mark(ctx), l.cfg.LeaseTTL)
	err = lease.Renew(first)
	cancel()
	if err != nil {
		if ctx.Err() != nil { // the listener was stopped, and another instance should not wait for the lease to expire
			release(ctx, lease)
		}
		return fmt.Errorf("%w: renew the lease: %w", errNoLease, err)
	}
	l.solved(leaseFails)
	l.solved(renewFails)
	held, stopRenewing := l.startRenewing(ctx, lease, requested)
	err = l.followWithRestarts(held, lease)
	if err == nil && errors.Is(context.Cause(held), errNoLease) {
		err = context.Cause(held)
	}
	stopRenewing()
	if !errors.Is(err, errNoLease) {
		release(context.WithValue(ctx, failedKey{}, err != nil), lease)
	}
	return err
}

// release makes a lease free, also if ctx has ended. If that fails, the lease expires.
func release(ctx context.Context, lease Lease) {
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastSave)
	defer cancel()
	_ = lease.Release(last)
}

// shortWait is how long a listener waits for the lease before it says so. The wait after another instance has stopped
// is shorter as a rule.
const shortWait = time.Second

// acquire acquires the lease. While it waits, it reports that.
func (l *Listener) acquire(ctx context.Context, store Leaser) (Lease, error) {
	setOwner := func(o leaseOwner) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.leaseOwner = o
	}
	setOwner(leaseOwner{})
	ctx, cancel := context.WithCancel(context.WithValue(ctx, leaseOwnerKey{}, setOwner))
	var reporter sync.WaitGroup
	reporter.Go(func() {
		for wait := shortWait; pause.For(ctx, wait) == nil; wait = time.Minute {
			l.report(leaseTaken, nil)
		}
	})
	lease, err := store.Acquire(l.withReclaim(bookkeeping.Mark(ctx)), l.cfg.Name, l.cfg.Owner, l.cfg.LeaseTTL)
	cancel()
	reporter.Wait()
	if err != nil {
		l.problems.And(^uint32(1 << leaseTaken)) // the error is another problem
		return nil, err
	}
	l.hadLease = true
	l.solved(leaseTaken)
	return lease, nil
}

// wrapAcquireError adds errNoLease to an error that a retry can solve, such as a store that cannot be reached.
func (l *Listener) wrapAcquireError(err error) error {
	isRejected := errors.Is(err, eventstore.ErrNotAuthenticated) && (!l.hasFollowed || !l.trouble.MayPass(err))
	if isRejected || isFinal(err) {
		return fmt.Errorf("acquire the lease: %w", err)
	}
	return fmt.Errorf("%w: acquire the lease: %w", errNoLease, err)
}

// startRenewing renews the lease until stopRenewing is called. The context that it returns is the context of the
// work. It ends, with errNoLease as its cause, when another instance has the lease, and when the lease was not
// renewed for four fifths of its time. The last fifth is left for the handler to return before another instance can
// acquire the lease. requested is the time before the last renewal.
func (l *Listener) startRenewing(ctx context.Context, lease Lease, requested time.Time) (held context.Context, stopRenewing func()) {
	ttl := l.cfg.LeaseTTL
	safe := ttl - ttl/5
	held, lose := context.WithCancelCause(ctx)
	expire := func() { lose(fmt.Errorf("%w: the lease was not renewed for %v", errNoLease, safe)) }
	timer := time.AfterFunc(safe-time.Since(requested), expire)
	done := make(chan struct{}) // closed when the goroutine ends
	go func() {
		defer close(done)
		for wait := ttl / 3; waitAwake(held, wait, time.Now) == nil; {
			requested := time.Now()
			try, cancel := context.WithTimeout(bookkeeping.Mark(held), ttl/5)
			err := lease.Renew(try)
			cancel()
			switch {
			case errors.Is(err, ErrFenced):
				lose(wrapFenced(err))
				return
			case err != nil && held.Err() != nil:
				return
			case err != nil:
				wait = ttl / 15
				l.update(func(s *Status) { s.LastError = fmt.Errorf("renew the lease: %w", err) })
				l.report(renewFails, err)
			case !timer.Stop():
				return // the context has ended
			default:
				wait = ttl / 3
				timer.Reset(safe - time.Since(requested))
				l.solved(renewFails)
			}
		}
	}()
	return held, func() {
		lose(context.Canceled)
		timer.Stop()
		<-done
	}
}

// waitAwake waits for d. It returns early when the wall clock has moved on by more than that. Timers stop while a
// machine is suspended, and the wall clock shows that. Another instance may have the lease by then, so it is renewed at
// once.
func waitAwake(ctx context.Context, d time.Duration, now func() time.Time) error {
	const steps = 5
	end := now().Round(0).Add(d) // Round removes the reading of the clock that timers use
	for range steps {
		if err := pause.For(ctx, d/steps); err != nil {
			return err
		}
		if !now().Round(0).Before(end) {
			return nil
		}
	}
	return nil
}

// defaultOwner returns the default of Config.Owner.
func defaultOwner() string {
	host, _ := os.Hostname()
	return fmt.Sprintf("%s-%d-%s", cmp.Or(host, "unknown"), os.Getpid(), uuid.NewString()[:8])
}
