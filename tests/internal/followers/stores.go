package followers

import (
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/listener"
)

// Store returns a store that records all calls on the tape, and fails from time to time before or after a call. It
// does nothing after its process was killed. If s is a Leaser, its leases behave in the same way.
func (l *Life) Store(s listener.Store) listener.Store {
	w := recordingStore{l, s}
	if leaser, ok := s.(listener.Leaser); ok {
		return &recordingLeaser{w, leaser}
	}
	return &w
}

type recordingStore struct {
	life  *Life
	inner listener.Store
}

// fault injects a fault before or after a call of the store.
func (l *Life) fault(where string) error {
	l.waitWhilePaused()
	if !l.noFaults {
		switch n := l.Draw(200); {
		case n < 2:
			l.die(where)
		case n < 6:
			l.pause(l.randomPause())
			l.waitWhilePaused()
		case n < 18:
			return errInjected
		}
	}
	if l.isDead() {
		return errDead
	}
	return nil
}

func (s *recordingStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if err := s.life.fault("before it loaded a checkpoint"); err != nil {
		return eventstore.Checkpoint{}, err
	}
	at, err := s.inner.Load(ctx, name)
	switch {
	case name != s.life.Name(): // the checkpoint of a replay
	case bookkeeping.IsMarked(ctx): // the listener compares it with the last one that it has saved
	case errors.Is(err, listener.ErrNoCheckpoint):
		s.life.startListener(s.life.rules.from())
	case err == nil:
		s.life.startListener(at)
	}
	return at, err
}

func (s *recordingStore) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	if err := s.life.fault("before it saved a checkpoint"); err != nil {
		return err
	}
	ctx, cancel := s.life.requestContext(ctx)
	defer cancel()
	if name != s.life.Name() {
		return errors.Join(s.inner.Save(ctx, name, at), s.life.fault("after it saved a checkpoint"))
	}
	leg := s.life.Leg()
	leg.record(entry{kind: saves, checkpoint: at})
	if err := s.inner.Save(ctx, name, at); err != nil {
		return err
	}
	leg.record(entry{kind: saved, checkpoint: at})
	return s.life.fault("after it saved a checkpoint")
}

// requestContext returns the context for a call of the store. In half of the cases the call goes on after the context
// of the caller has ended, like a request that is already sent. The call of an owner is sometimes delayed until
// another process may have the lease.
func (l *Life) requestContext(ctx context.Context) (context.Context, context.CancelFunc) {
	owner := l.Leg() != nil && l.Leg().leased > 0
	switch {
	case owner && !l.noFaults && l.Draw(12) == 0:
		l.pause(2 * l.randomPause())
		l.waitWhilePaused()
	case l.Draw(2) == 0:
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
}

type recordingLeaser struct {
	recordingStore
	leaser listener.Leaser
}

// Load does not start a leg, because a leg starts with a lease.
func (s *recordingLeaser) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if err := s.life.fault("before it loaded a checkpoint"); err != nil {
		return eventstore.Checkpoint{}, err
	}
	return s.inner.Load(ctx, name)
}

func (s *recordingLeaser) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	lease, err := s.life.acquire(ctx, s.leaser, name, owner, ttl)
	if err != nil {
		return nil, err
	}
	return &recordingLease{recordingStore{s.life, lease}, lease}, nil
}

func (l *Life) acquire(ctx context.Context, s listener.Leaser, name, owner string, ttl time.Duration) (listener.Lease, error) {
	if err := l.fault("before it acquired a lease"); err != nil {
		return nil, err
	}
	lease, err := s.Acquire(ctx, name, owner, ttl)
	if err != nil {
		return nil, err
	}
	l.recordLease()
	return lease, l.fault("after it acquired a lease")
}

type recordingLease struct {
	recordingStore
	lease listener.Lease
}

func (s *recordingLease) Renew(ctx context.Context) error { return s.life.renew(ctx, s.lease) }

func (l *Life) renew(ctx context.Context, lease listener.Lease) error {
	if err := l.fault("before it renewed its lease"); err != nil {
		return err
	}
	return lease.Renew(ctx)
}

func (s *recordingLease) Release(ctx context.Context) error { return s.life.release(ctx, s.lease) }

func (l *Life) release(ctx context.Context, lease listener.Lease) error {
	if err := l.fault("before it released its lease"); err != nil {
		return err
	}
	return lease.Release(ctx)
}

// Transactions does the same as Store for a store with transactions. Some databases lock the whole store for a
// transaction, but virtual time stops while a goroutine waits for a lock. For these, turns is a channel with a buffer
// of one, which lets one transaction run at a time. It may be nil.
func Transactions[T any](l *Life, s listener.TxStore[T], turns chan struct{}) listener.TxStore[T] {
	tx := recordingTx[T]{recordingStore{l, s}, s, turns}
	if leaser, ok := s.(listener.Leaser); ok {
		return &recordingTxLeaser[T]{tx, leaser}
	}
	return &tx
}

type recordingTxLeaser[T any] struct {
	recordingTx[T]
	leaser listener.Leaser
}

// Load does not start a leg, because a leg starts with a lease.
func (s *recordingTxLeaser[T]) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if err := s.life.fault("before it loaded a checkpoint"); err != nil {
		return eventstore.Checkpoint{}, err
	}
	return s.recordingStore.inner.Load(ctx, name)
}

func (s *recordingTxLeaser[T]) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	lease, err := s.life.acquire(ctx, s.leaser, name, owner, ttl)
	if err != nil {
		return nil, err
	}
	inner := lease.(listener.TxStore[T]) // Leaser guarantees this
	return &recordingTxLease[T]{recordingTx[T]{recordingStore{s.life, lease}, inner, s.turns}, lease}, nil
}

type recordingTxLease[T any] struct {
	recordingTx[T]
	lease listener.Lease
}

func (s *recordingTxLease[T]) Renew(ctx context.Context) error { return s.life.renew(ctx, s.lease) }

func (s *recordingTxLease[T]) Release(ctx context.Context) error { return s.life.release(ctx, s.lease) }

type recordingTx[T any] struct {
	recordingStore
	inner listener.TxStore[T]
	turns chan struct{}
}

func (s *recordingTx[T]) InTx(ctx context.Context, name string, do func(tx T, at eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	if err := s.life.fault("before a transaction"); err != nil {
		return err
	}
	if s.turns != nil {
		select {
		case s.turns <- struct{}{}:
			defer func() { <-s.turns }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	ctx, cancel := s.life.requestContext(ctx)
	defer cancel()
	err := s.inner.InTx(ctx, name, func(tx T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		next, err := do(tx, at)
		if err == nil {
			err = s.life.fault("before a commit")
		}
		return next, err
	})
	if err != nil {
		return err
	}
	return s.life.fault("after a commit")
}

// Transactional has the functions for one database that a listener with transactions needs.
type Transactional[T any] struct {
	Store listener.TxStore[T]
	Turns chan struct{}             // see Transactions
	Apply func(T, Effect) error     // adds an effect after the existing ones
	Read  func(T) ([]Effect, error) // returns all effects

	wrappers func(listener.TxStore[T]) listener.TxStore[T] // see wrappers
}

var errLook = errors.New("transaction is only for reading")

// Follower returns a follower with listeners that use transactions.
func (d Transactional[T]) Follower(rules Rules) Follower {
	rules.Shared, rules.Effects = true, true
	return Follower{
		Rules: rules,
		Follow: func(l *Life) error {
			cfg := l.config()
			lis, err := listener.NewTx(l.Client, cfg, wrap(d.wrappers, Transactions(l, d.Store, d.Turns)), func(ctx context.Context, tx T, e eventstore.ResolvedEvent) error {
				return l.Work(ctx, l.Leg(), []eventstore.ResolvedEvent{e}, func() error {
					return d.Apply(tx, Effect{Behind: e.Checkpoint().String(), Leg: l.Leg().String()})
				})
			})
			return l.run(lis, err)
		},
		Look: func(ctx context.Context) (all []Effect, at eventstore.Checkpoint, err error) {
			if d.Turns != nil {
				d.Turns <- struct{}{}
				defer func() { <-d.Turns }()
			}
			err = d.Store.InTx(ctx, sharedName, func(tx T, checkpoint eventstore.Checkpoint) (eventstore.Checkpoint, error) {
				var err error
				if all, err = d.Read(tx); err != nil {
					return checkpoint, err
				}
				at = checkpoint
				return checkpoint, errLook
			})
			if errors.Is(err, errLook) {
				err = nil
			}
			return all, at, err
		},
	}
}
