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

// ErrFenced means that the store refused to save a checkpoint because this instance has lost its lease, or may have.
var ErrFenced = errors.New("the lease is lost")

// Leaser is a [Store] that grants leases. A lease is the exclusive right to run the listener with a given name, so you
// can start several instances, in one process or many: one is active and the others stand by. [Listener.Run] acquires
// the lease and then uses it as its store.
//
// A lease is free, held or expired:
//
//	free, expired -> held     an instance acquires the lease, which gets a new token
//	held          -> held     the instance renews it, with each save and every third of Config.LeaseTTL
//	held          -> held     a new instance with the same owner reclaims it, with a new token
//	held          -> free     Run returns, or the instance is stuck and lets a standby try
//	held          -> expired  it was not renewed for Config.LeaseTTL
//
// When Run returns, another instance takes over within a tenth of [Config.LeaseTTL]. When an instance crashes or loses
// its connection to the store, the failover takes LeaseTTL. The new instance starts at the last saved checkpoint, so
// later events are handled again, although with [NewTx] each still takes effect exactly once.
//
// A standby may be the release that fixes a failing handler. So an instance that has retried an event without limit for up to
// a minute releases the lease for an eighth of LeaseTTL, and then competes for it again. One that holds events (see
// [RetryThenHold]) does so for each standby that has not had the lease yet. A handler that hangs keeps the lease, because
// nothing can end its call, so give it a timeout.
//
// Leases make these guarantees:
//
//   - An instance that has lost its lease cannot save a checkpoint, because the store checks the token atomically with
//     the save and returns [ErrFenced]. This does not depend on clocks, or on how long the instance was suspended.
//   - With NewTx the token is checked in the handler's transaction, under a lock that is held until the commit, so the
//     results of two instances are never mixed.
//   - The handler's context is canceled a fifth of LeaseTTL before another instance can acquire the lease, unless the
//     lease is reclaimed; see [Config.ReclaimLease].
//
// A handler that ignores its context, or a process that was suspended, may still be running when the next instance
// starts, so its effects outside a transaction can happen late and more than once. Use NewTx if that matters. After a
// suspended machine wakes up, the listener notices the lost lease within a fifteenth of LeaseTTL.
type Leaser interface {
	// Acquire blocks until the lease for name is free or expired, checking at least every tenth of ttl, and then takes it
	// for ttl with a token that this name has never had. owner is a display name and does not have to be unique. Acquire
	// does not create or change a checkpoint, and the lease outlasts ctx. It should call [MayReclaimLease], and may call
	// [ReportLeaseOwner] while it waits. The store's own Save, InTx and Remove work during a lease, and do not end it.
	Acquire(ctx context.Context, name, owner string, ttl time.Duration) (Lease, error)
}

// Lease is a [Store] that is valid for one name, and only while this instance holds the lease. Its methods check the
// lease's token atomically with each change, and return [ErrFenced] after Release or once another instance has acquired
// the lease. They return [eventstore.ErrArgument] for other names, are safe for concurrent use, and return when their
// context is done. Load also sees what was saved without the lease, and Save extends the lease like Renew.
//
// The lease of a TxStore[T] must also be a TxStore[T]. While its transaction is open, no other instance may acquire the
// lease, even after ttl, and the commit extends the lease.
type Lease interface {
	Store
	// Renew extends the lease to ttl from now. The listener also calls it during a transaction of the lease, and gives it a
	// fifth of ttl, so it must not wait for that transaction or its lock. Otherwise a slow handler never commits. It should
	// then check that the transaction is still alive, and return [ErrFenced] if the lease has expired without one.
	Renew(ctx context.Context) error
	// Release frees the lease, so that another instance can acquire it immediately.
	Release(ctx context.Context) error
}

// ReportLeaseOwner tells a waiting listener who holds the lease and when it expires unless renewed, so that
// [Listener.Status] and the log can show this. A [Leaser] calls it from Acquire, with the context that Acquire
// received.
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
	return fmt.Sprintf("the listener will start when %q releases the lease, or at %s unless the lease is renewed",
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

// leasedWork is what an instance does while it holds the lease.
type leasedWork interface {
	followWithRestarts(ctx context.Context, store Store) error
	// mayRecover reports whether rejected credentials may be accepted again.
	mayRecover(err error) bool
	// askForTurn asks the instance that has the lease to offer it, if that instance holds events.
	askForTurn(ctx context.Context)
}

// leaseHolder acquires, renews and releases the lease of a listener. One goroutine uses it at a time.
type leaseHolder struct {
	*settings
	use       *leaseUse
	tracker   *tracker
	problems  *problems
	work      leasedWork
	hadLease  bool      // it has acquired the lease before, in any call of Run
	hasWaited bool      // it was a standby in this call of Run
	gaveWay   time.Time // when it last offered the lease after working; zero if it never has
}

// run waits for the lease and works, again after each loss of the lease. It returns when the work ends for
// another reason.
func (h *leaseHolder) run(ctx context.Context, store Leaser) error {
	waits := pause.Endless(h.cfg.Backoff())
	h.hasWaited = false
	for {
		began := time.Now()
		err := h.holdLease(ctx, store)
		if errors.Is(err, errPartitions) && h.hasWaited { // a rolling deployment is about to replace this instance
			err = fmt.Errorf("%w: %w", errNoLease, err)
		}
		if errors.Is(err, errGiveWay) && h.part == nil { // a partition is offered through the seat
			err = h.giveWay(ctx)
			if err == nil {
				continue
			}
			return unlessEnded(ctx, err)
		}
		if !errors.Is(err, errNoLease) {
			return err
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // without the lease there is nothing to save
		}
		h.tracker.update(func(s *Status) { s.State, s.LastError = StateWaiting, err })
		h.problems.report(leaseFails, err)
		if time.Since(began) > h.cfg.LeaseTTL {
			waits = pause.Endless(h.cfg.Backoff()) // the losses were not in quick succession
		}
		if pause.For(ctx, waits.NextBackOff()) != nil {
			return nil //nolint:nilerr // as above
		}
	}
}

// holdLease acquires the lease and works until the lease is lost or the work ends.
func (h *leaseHolder) holdLease(ctx context.Context, store Leaser) error {
	h.tracker.noteWaiting()
	began := time.Now()
	lease, err := h.acquire(ctx, store)
	if err != nil {
		return h.wrapAcquireError(err)
	}
	if time.Since(began) > shortWait && time.Since(h.gaveWay) < turnMemory { // another standby may not have tried yet
		release(ctx, lease)
		return errGiveWay
	}
	// Acquire does not say when the lease began. Renew does: the lease lasts at least for ttl from before the call.
	requested := time.Now()
	first, cancel := context.WithTimeout(bookkeeping.Mark(ctx), h.cfg.LeaseTTL)
	err = lease.Renew(first)
	cancel()
	if err != nil {
		if ctx.Err() != nil { // the listener was stopped, and another instance should not wait for the lease to expire
			release(ctx, lease)
		}
		return fmt.Errorf("%w: renew the lease: %w", errNoLease, err)
	}
	h.problems.solved(leaseFails)
	h.problems.solved(renewFails)
	held, stopRenewing := h.startRenewing(ctx, lease, requested)
	err = h.work.followWithRestarts(held, lease)
	isTemporary := err == nil || isStoreError(err) || errors.Is(err, errCheckpointMoved) // it came just as the lease was lost
	if isTemporary && errors.Is(context.Cause(held), errNoLease) {
		err = context.Cause(held)
	}
	stopRenewing()
	if errors.Is(err, errGiveWay) && h.part == nil {
		h.gaveWay = time.Now()
	}
	if !errors.Is(err, errNoLease) {
		release(context.WithValue(ctx, failedKey{}, err != nil && !errors.Is(err, errGiveWay)), lease)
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
func (h *leaseHolder) acquire(ctx context.Context, store Leaser) (Lease, error) {
	h.problems.setLeaseOwner(leaseOwner{})
	ctx, cancel := context.WithCancel(context.WithValue(ctx, leaseOwnerKey{}, h.problems.setLeaseOwner))
	var reporter sync.WaitGroup
	reporter.Go(func() {
		for wait := shortWait; pause.For(ctx, wait) == nil; wait = time.Minute {
			h.problems.forget(handlerFails, holdsTooMany, storeFails, eventsHeld) // they are those of the other instance now
			h.problems.report(leaseTaken, nil)
			h.hasWaited = true
			if !h.hadLease {
				h.work.askForTurn(ctx)
			}
		}
	})
	lease, err := store.Acquire(h.withReclaim(bookkeeping.Mark(ctx)), h.checkpointName(), h.cfg.Owner, h.cfg.LeaseTTL)
	cancel()
	reporter.Wait()
	if err != nil {
		h.problems.forget(leaseTaken) // the error is another problem
		return nil, err
	}
	h.hadLease = true
	h.problems.solved(leaseTaken)
	return lease, nil
}

// wrapAcquireError adds errNoLease to an error that a retry can solve, such as a store that cannot be reached.
func (h *leaseHolder) wrapAcquireError(err error) error {
	isRejected := errors.Is(err, eventstore.ErrNotAuthenticated) && !h.work.mayRecover(err)
	if isRejected || isFinal(err) {
		return fmt.Errorf("acquire the lease: %w", err)
	}
	return fmt.Errorf("%w: acquire the lease: %w", errNoLease, err)
}

// startRenewing renews the lease until stopRenewing is called. The context that it returns is the context of the
// work. It ends, with errNoLease as its cause, when another instance has the lease, and when the lease was not
// renewed for four fifths of its time. The last fifth is left for the handler to return before another instance can
// acquire the lease. requested is the time before the last renewal.
func (h *leaseHolder) startRenewing(ctx context.Context, lease Lease, requested time.Time) (held context.Context, stopRenewing func()) {
	ttl := h.cfg.LeaseTTL
	safe := ttl - ttl/5
	held, lose := context.WithCancelCause(ctx)
	expire := func() { lose(fmt.Errorf("%w: the lease was not renewed for %v", errNoLease, safe)) }
	timer := time.AfterFunc(safe-time.Since(requested), expire)
	done := make(chan struct{}) // closed when the goroutine ends
	go func() {
		defer close(done)
		for wait := ttl / 3; waitAwake(held, wait, time.Now) == nil; {
			requested := time.Now()
			var err error
			if !h.use.skipsRenewal() {
				err = renew(held, lease, ttl)
			}
			switch {
			case errors.Is(err, ErrFenced):
				lose(wrapFenced(err))
				return
			case err != nil && held.Err() != nil:
				return
			case err != nil:
				wait = ttl / 15
				h.tracker.setError(fmt.Errorf("renew the lease: %w", err))
				h.problems.report(renewFails, err)
			case !timer.Stop():
				return // the context has ended
			default:
				wait = ttl / 3
				timer.Reset(safe - time.Since(requested))
				h.problems.solved(renewFails)
			}
		}
	}()
	return held, func() {
		lose(context.Canceled)
		timer.Stop()
		<-done
	}
}

func renew(ctx context.Context, lease Lease, ttl time.Duration) error {
	ctx, cancel := context.WithTimeout(bookkeeping.Mark(ctx), ttl/5)
	defer cancel()
	return lease.Renew(ctx)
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
