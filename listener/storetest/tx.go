package storetest

import (
	"context"
	"errors"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// Effects write and read a string in the store's database, as a handler would update its read model.
type Effects[T any] struct {
	Put func(ctx context.Context, tx T, key, value string) error    // sets the value of a key
	Get func(ctx context.Context, tx T, key string) (string, error) // returns it, or "" if there is none
}

var errHandler = errors.New("the handler has failed")

func (e Effects[T]) checks(s listener.Store) []check {
	checks := append(storeChecks(s),
		check{name: "transactions", run: func(f *trial) { e.atomicity(f, s) }},
		check{name: "suffixes in transactions", run: func(f *trial) { e.suffixes(f, s) }},
		check{name: "concurrent transactions", run: e.isolation},
		check{name: "checkpoint IDs in transactions", run: func(f *trial) {
			e.ids(f, struct{ listener.TxStore[T] }{s.(listener.TxStore[T])})
		}},
	)
	if !is[listener.Leaser](s) {
		return checks
	}

	return append(checks,
		check{name: "transactions with a lease", run: func(f *trial) { e.atomicity(f, f.acquire(s, long)) }},
		check{name: "suffixes in transactions with a lease", run: func(f *trial) { e.suffixes(f, f.acquire(s, long)) }},
		check{name: "checkpoint IDs in transactions with a lease", run: func(f *trial) { e.ids(f, s) }},
		check{name: "a transaction that outlasts its lease", run: e.outlast, isTimed: true},
		check{name: "waiting for a transaction", run: e.blocked, isTimed: true},
		check{name: "slow handlers", run: e.slowHandlers, isTimed: true},
	)
}

// put runs a transaction that writes next twice: as the checkpoint, and to a test row. Comparing the two later shows
// whether the transaction was atomic. The callback then runs just before the commit, and can fail to force a rollback.
func (e Effects[T]) put(ctx context.Context, f *trial, s listener.Store, next eventstore.Checkpoint, then func(T) error) error {
	f.True(is[listener.TxStore[T]](s), "the lease of a TxStore[T] must be a TxStore[T] too, but %T is not", s)
	return s.(listener.TxStore[T]).InTx(ctx, f.name, func(tx T, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		return next, errors.Join(e.Put(ctx, tx, f.name, next.String()), then(tx))
	})
}

func (e Effects[T]) suffixes(f *trial, s listener.Store) {
	f.suffixes(func(ctx context.Context, _ string, at eventstore.Checkpoint) error {
		return s.(listener.TxStore[T]).InTx(ctx, f.name, func(T, eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			return at, nil
		})
	})
}

// commit is a transaction callback that does nothing, so that the transaction commits.
func commit[T any](T) error           { return nil }
func errOf(_ string, err error) error { return err }

// has asserts that a transaction stored want in both places: as the checkpoint, and in the test row. If only one
// matches, the transaction was not atomic. It reads through a second store, to see what another process would see.
func (e Effects[T]) has(f *trial, want eventstore.Checkpoint) {
	f.loads(f.store, want, nil)
	f.NoError(f.other.(listener.TxStore[T]).InTx(f.ctx, f.name, func(tx T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		effect, err := e.Get(f.ctx, tx, f.name)
		f.Equal(want, at)
		f.True(err != nil || effect == want.String(), "the effect is %q, but the checkpoint is %q", effect, want)
		return at, err
	}))
}

func (e Effects[T]) atomicity(f *trial, s listener.Store) {
	f.rule("If do fails, InTx wraps that error, adds ErrStoreUnavailable only if the database has failed, and saves no checkpoint.")
	err := e.put(f.ctx, f, s, eventstore.After(6), func(T) error { return errHandler })
	f.ErrorIs(err, errHandler)
	f.NotErrorIs(err, listener.ErrStoreUnavailable)
	f.loads(s, eventstore.Checkpoint{}, listener.ErrNoCheckpoint)

	f.rule("InTx passes do the stored checkpoint. It commits the effects together with the checkpoint that do returns, " +
		"even if that is unchanged or earlier. The store's InTx works while a lease is held, and does not end it.")
	for _, next := range positions {
		f.NoError(e.put(f.ctx, f, s, next, commit))
		e.has(f, next)
	}

	last := eventstore.After(5)
	f.NoError(f.other.Save(f.ctx, f.name, last))
	f.NoError(e.put(f.ctx, f, s, last, commit))
	e.has(f, last)

	f.rule("If do fails or panics, InTx rolls back its effects. It passes the panic on.")
	f.Error(e.put(f.ctx, f, s, eventstore.After(6), func(T) error { return errHandler }))
	f.PanicsWithValue(errHandler, func() { _ = e.put(f.ctx, f, s, eventstore.After(6), func(T) error { panic(errHandler) }) })
	e.has(f, last)

	f.rule("If its context ends, InTx commits all or nothing, returns nil only after a commit, and begins no further transaction.")
	ctx, cancel := context.WithCancel(f.ctx)
	defer cancel()
	err = e.put(ctx, f, s, eventstore.After(7), func(T) error {
		cancel()
		return nil
	})
	f.nilOr(err, context.Canceled)

	f.NoError(f.other.(listener.TxStore[T]).InTx(f.ctx, f.name, func(_ T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		last = at
		return at, nil
	}))
	f.True(err != nil || last == eventstore.After(7), "InTx has returned nil, but the checkpoint is %q", last)

	f.ErrorIs(e.put(ctx, f, s, eventstore.After(8), commit), context.Canceled)
	e.has(f, last)
}

func (e Effects[T]) isolation(f *trial) {
	f.rule("InTx locks the checkpoint against all processes before it reads it, even a missing one, " +
		"which it passes as the zero Checkpoint.")
	f.together(20, func(_ int, s listener.Store) {
		f.NoError(s.(listener.TxStore[T]).InTx(f.ctx, f.name, func(tx T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			time.Sleep(time.Millisecond) // gives the other transactions time to begin
			n, _ := at.Number()
			return eventstore.At(n + 1), e.Put(f.ctx, tx, f.name, eventstore.At(n+1).String())
		}))
	})
	e.has(f, eventstore.At(20))
}

// listen returns a constructor for test listeners that use s. Their handler records each event's position in a test
// row. It first calls before, so that a test can act inside the handler's transaction.
func (e Effects[T]) listen(f *trial, s listener.Store, before func(T) error) builder {
	return func(c *eventstore.Client, cfg listener.Config) (*listener.Listener, error) {
		return listener.NewTx(c, cfg, s.(listener.TxStore[T]), func(ctx context.Context, tx T, event eventstore.ResolvedEvent) error {
			return errors.Join(before(tx), e.Put(ctx, tx, f.name, event.Checkpoint().String()))
		})
	}
}

func (e Effects[T]) ids(f *trial, s listener.Store) {
	f.ids(e.listen(f, s, commit), func() {
		e.has(f, eventstore.After(0))
		if is[listener.Leaser](s) {
			l := f.acquire(s, long)
			f.NoError(errors.Join(e.put(f.ctx, f, l, eventstore.After(0), commit), l.Release(f.ctx)))
		}
	})
}

// retrying is a store wrapper that repeats a failed Acquire, as a listener does. Even a correct store may fail there
// while a long transaction occupies its only connection.
type retrying struct{ listener.Store }

func (s retrying) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	retries := backoff.WithMaxRetries(backoff.NewConstantBackOff(ttl/10), 10)
	return backoff.RetryWithData(func() (listener.Lease, error) {
		return s.Store.(listener.Leaser).Acquire(ctx, name, owner, ttl)
	}, backoff.WithContext(retries, ctx))
}

func (e Effects[T]) outlast(f *trial) {
	f.rule("Renew extends the lease again once a transaction has been rolled back.")
	l := f.acquire(f.store, f.ttl)
	f.ErrorIs(e.put(f.ctx, f, l, eventstore.Start, func(T) error { return errHandler }), errHandler)
	standby := f.standBy(retrying{f.other})
	f.keeps(standby, func() error { return l.Renew(f.ctx) })

	f.rule("While a transaction of a lease is open, no other instance can acquire the lease, even after ttl. " +
		"Renew must return nil during that time, without waiting for the transaction or its lock.")
	var expires time.Time
	f.NoError(e.put(f.ctx, f, l, eventstore.After(1), func(tx T) error {
		busy := func() error { return errOf(e.Get(f.ctx, tx, f.name)) } // keeps the transaction from timing out as idle
		f.keeps(standby, func() error {
			ctx, cancel := context.WithTimeout(f.ctx, f.ttl/2)
			defer cancel()
			return errors.Join(l.Renew(ctx), busy())
		})

		f.rule("A transaction protects its lease. The commit extends it to ttl from then, not from the start of the transaction.")
		f.keeps(standby, busy)
		expires = time.Now().Add(f.ttl)
		return nil
	}))
	next := f.takesOver(standby, expires)

	f.rule("Once a lease is released or taken over, its InTx changes nothing and returns ErrFenced.")
	f.ErrorIs(e.put(f.ctx, f, l, eventstore.After(2), commit), listener.ErrFenced)
	f.NoError(next.Release(f.ctx))
	f.ErrorIs(e.put(f.ctx, f, next, eventstore.After(2), commit), listener.ErrFenced)
	e.has(f, eventstore.After(1))
}

func (e Effects[T]) blocked(f *trial) {
	f.rule("The methods of a lease return when their context ends, with its error, even while they wait for another transaction.")
	l := f.acquire(f.store, long)
	save := func(ctx context.Context) error { return l.Save(ctx, f.name, eventstore.Start) }
	inTx := func(ctx context.Context) error { return e.put(ctx, f, l, eventstore.Start, commit) }

	f.NoError(e.put(f.ctx, f, f.other, eventstore.Start, func(T) error {
		for _, call := range []func(context.Context) error{save, inTx, l.Renew, l.Release} {
			ctx, cancel := context.WithTimeout(f.ctx, f.ttl/4)
			f.nilOr(call(ctx), context.DeadlineExceeded)
			cancel()
		}
		return nil
	}))
}

func (e Effects[T]) slowHandlers(f *trial) {
	f.rule("A listener keeps its lease and commits while its handler is slow. For that, Renew must return nil within " +
		"a fifth of ttl while a transaction of the lease is open.")
	for _, tenths := range []int{5, 13} {
		f.NoError(f.store.Save(f.ctx, f.name, eventstore.Start))
		calls := 0
		f.NoError(f.catchUp(f.ctx, e.listen(f, f.store, func(tx T) (err error) {
			calls++
			if calls > 1 {
				f.Errorf("a handler that takes %d tenths of a LeaseTTL of %v was called again", tenths, f.ttl)
			}
			for range tenths {
				time.Sleep(f.ttl / 10)
				_, err = e.Get(f.ctx, tx, f.name) // keeps the transaction from timing out as idle
			}
			return err
		}), f.client, listener.Config{LeaseTTL: f.ttl}))
		e.has(f, eventstore.After(0))
	}
}
