package storetest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// The tests of leases use the real clock. short is the time of leases that expire during the test, and long that of
// the others.
const (
	short = 200 * time.Millisecond
	long  = time.Hour
)

// LeaserStore is a store with leases.
type LeaserStore interface {
	listener.Store
	listener.Leaser
}

// Leaser tests the leases of an empty store. other is a second store with the same data, as another process would
// open it.
func Leaser(t *testing.T, s, other LeaserStore) {
	t.Helper()
	acquire := func(t *testing.T, from LeaserStore, name string, ttl time.Duration) listener.Lease {
		t.Helper()
		l, err := from.Acquire(t.Context(), name, t.Name(), ttl)
		require.NoError(t, err)
		return l
	}
	// waits acquires a lease in its own goroutine. The channel is closed without a lease if Acquire fails.
	waits := func(ctx context.Context, name string) <-chan listener.Lease {
		got := make(chan listener.Lease, 1)
		go func() {
			defer close(got)
			if l, err := other.Acquire(ctx, name, "waiting instance", short); err == nil {
				got <- l
			}
		}()
		return got
	}

	t.Run("a lease stores the checkpoint of its name", func(t *testing.T) {
		l := acquire(t, s, "leased", long)
		_, err := l.Load(t.Context(), "leased")
		require.ErrorIs(t, err, listener.ErrNoCheckpoint)
		_, err = s.Load(t.Context(), "leased")
		require.ErrorIs(t, err, listener.ErrNoCheckpoint, "acquiring a lease saves no checkpoint")
		for _, at := range checkpoints {
			require.NoError(t, l.Save(t.Context(), "leased", at))
			for _, from := range []listener.Store{l, s, other} {
				got, err := from.Load(t.Context(), "leased")
				require.NoError(t, err)
				require.Equal(t, at, got)
			}
			require.NoError(t, l.Renew(t.Context()))
		}
		require.NoError(t, other.Save(t.Context(), "leased", eventstore.After(3)), "saving without a lease is allowed")
		got, err := l.Load(t.Context(), "leased")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(3), got)
		require.NoError(t, l.Renew(t.Context()), "and does not end the lease")
		require.NoError(t, l.Save(t.Context(), "leased", eventstore.After(4)))

		_, err = l.Load(t.Context(), "another")
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorIs(t, l.Save(t.Context(), "another", eventstore.After(1)), eventstore.ErrArgument)
		require.NoError(t, acquire(t, other, "another", long).Release(t.Context()), "each name has its own lease")
		require.NoError(t, l.Release(t.Context()))
		got, err = s.Load(t.Context(), "leased")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(4), got)
	})
	t.Run("a released lease is free at once", func(t *testing.T) {
		l := acquire(t, s, "released", long)
		require.NoError(t, l.Save(t.Context(), "released", eventstore.After(1)))
		got := waits(t.Context(), "released")
		select {
		case <-got:
			t.Fatal("two instances have the lease")
		case <-time.After(2 * short): // the waiting instance asks for a short lease, which must not matter
		}
		require.NoError(t, l.Release(t.Context()))
		next := <-got
		require.NotNil(t, next)
		at, err := next.Load(t.Context(), "released")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(1), at)
		refused(t, l, "released")
		require.NoError(t, next.Save(t.Context(), "released", eventstore.After(2)))
	})
	t.Run("a lease that is not renewed expires", func(t *testing.T) {
		started := time.Now()
		l := acquire(t, s, "silent", short)
		require.NoError(t, l.Save(t.Context(), "silent", eventstore.After(1)))
		next := acquire(t, other, "silent", long)
		require.Greater(t, time.Since(started), short-2*time.Millisecond) // stores may round to milliseconds
		refused(t, l, "silent")
		at, err := next.Load(t.Context(), "silent")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(1), at)
		require.NoError(t, next.Save(t.Context(), "silent", eventstore.After(5)))
		refused(t, l, "silent")
		require.NoError(t, next.Release(t.Context()))
		refused(t, l, "silent")
		at, err = s.Load(t.Context(), "silent")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(5), at)
	})
	t.Run("a renewed lease does not expire", func(t *testing.T) {
		renewed := time.Now()
		l := acquire(t, s, "renewed", short)
		got := waits(t.Context(), "renewed")
		end := time.After(3 * short)
		for tick, isOver := time.NewTicker(short/5), false; !isOver; {
			change := l.Renew
			select {
			case <-end:
				change, isOver = l.Release, true
			case <-tick.C:
			}
			requested := time.Now()
			if err := change(t.Context()); err != nil {
				require.ErrorIs(t, err, listener.ErrFenced)
				require.GreaterOrEqual(t, time.Since(renewed), short, "the lease was renewed in time")
				t.Logf("this machine was suspended for %v", time.Since(renewed))
				return
			}
			renewed = requested
		}
		require.NotNil(t, <-got)
	})
	t.Run("Acquire returns when the context ends", func(t *testing.T) {
		l := acquire(t, s, "waited", long)
		ctx, cancel := context.WithTimeout(t.Context(), short)
		defer cancel()
		_, err := other.Acquire(ctx, "waited", "b", long)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NoError(t, l.Renew(t.Context()))
	})
	t.Run("only the same owner reclaims a lease", func(t *testing.T) {
		const owner = "pod (lease of 1s)" // like the text that sqlstore adds
		old, err := s.Acquire(t.Context(), "reclaimed", owner, long)
		require.NoError(t, err)
		require.NoError(t, old.Save(t.Context(), "reclaimed", eventstore.After(1)))
		reclaiming := reclaimContext(t)
		var refusals sync.WaitGroup
		for name, parent := range map[string]context.Context{owner: t.Context(), "pod": reclaiming, owner + " ": reclaiming} {
			refusals.Go(func() {
				ctx, cancel := context.WithTimeout(parent, short)
				defer cancel()
				if _, err := other.Acquire(ctx, "reclaimed", name, long); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%q has not waited for the lease: %v", name, err)
				}
			})
		}
		refusals.Wait()
		require.NoError(t, old.Renew(t.Context()))

		next, err := other.Acquire(reclaiming, "reclaimed", owner, long/2)
		require.NoError(t, err)
		refused(t, old, "reclaimed")
		at, err := next.Load(t.Context(), "reclaimed")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(1), at)
		require.NoError(t, next.Save(t.Context(), "reclaimed", eventstore.After(2)))
	})
	t.Run("many instances, one at a time", func(t *testing.T) {
		const each = 5
		var all sync.WaitGroup
		for i := range 4 {
			from := []LeaserStore{s, other}[i%2]
			all.Go(func() {
				for done := 0; done < each; {
					l, err := from.Acquire(t.Context(), "turns", "many", short)
					if err != nil {
						t.Errorf("acquire: %v", err)
						return
					}
					at, err := l.Load(t.Context(), "turns")
					if err != nil && !errors.Is(err, listener.ErrNoCheckpoint) {
						t.Errorf("load: %v", err)
						return
					}
					n, _ := at.Number()
					err = l.Save(t.Context(), "turns", eventstore.At(n+1))
					if err == nil {
						done++
						err = l.Release(t.Context())
					}
					if err != nil && !errors.Is(err, listener.ErrFenced) { // the lease can expire on a slow machine
						t.Errorf("save and release: %v", err)
						return
					}
				}
			})
		}
		all.Wait()
		at, err := s.Load(t.Context(), "turns")
		require.NoError(t, err)
		require.Equal(t, eventstore.At(4*each), at)
	})
}

// reclaimContext returns a context as a listener with Config.ReclaimLease passes it to Acquire. It ends after a minute.
func reclaimContext(t *testing.T) context.Context {
	t.Helper()
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	store := contextStore{Store: listener.MemoryStore(), got: make(chan context.Context, 1)}
	l, err := listener.New(client, listener.Config{Stream: "s", Store: store, Owner: "any", ReclaimLease: true},
		func(context.Context, eventstore.ResolvedEvent) error { return nil })
	require.NoError(t, err)
	require.ErrorIs(t, l.Run(t.Context()), eventstore.ErrArgument)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(<-store.got), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// contextStore passes on the context of Acquire, and ends Run.
type contextStore struct {
	listener.Store
	got chan context.Context
}

func (s contextStore) Acquire(ctx context.Context, _, _ string, _ time.Duration) (listener.Lease, error) {
	s.got <- ctx
	return nil, eventstore.ErrArgument
}

// refused checks that a lost lease cannot change anything.
func refused(t *testing.T, l listener.Lease, name string) {
	t.Helper()
	require.ErrorIs(t, l.Save(t.Context(), name, eventstore.After(99)), listener.ErrFenced)
	require.ErrorIs(t, l.Renew(t.Context()), listener.ErrFenced)
	require.ErrorIs(t, l.Release(t.Context()), listener.ErrFenced)
}

// TxLeaserStore is a store with transactions and leases.
type TxLeaserStore[T any] interface {
	listener.TxStore[T]
	listener.Leaser
}

// TxLeaser tests the leases and transactions of an empty store.
func TxLeaser[T any](t *testing.T, s, other TxLeaserStore[T], effects Effects[T]) {
	t.Helper()
	Leaser(t, s, other)
	acquire := func(t *testing.T, from TxLeaserStore[T], name string, ttl time.Duration) (listener.Lease, listener.TxStore[T]) {
		t.Helper()
		l, err := from.Acquire(t.Context(), name, t.Name(), ttl)
		require.NoError(t, err)
		tx, ok := l.(listener.TxStore[T])
		require.True(t, ok, "%T does not implement TxStore", l)
		return l, tx
	}
	put := func(ctx context.Context, to listener.TxStore[T], name, value string, next eventstore.Checkpoint) error {
		return to.InTx(ctx, name, func(tx T, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			return next, effects.Put(tx, name, value)
		})
	}
	value := func(t *testing.T, name string) (value string) {
		t.Helper()
		rollBack := errors.New("roll back")
		err := s.InTx(t.Context(), name, func(tx T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			value = effects.Get(tx, name)
			return at, rollBack
		})
		require.ErrorIs(t, err, rollBack)
		return value
	}

	t.Run("a lost lease refuses transactions", func(t *testing.T) {
		l, tx := acquire(t, s, "tx lost", short)
		require.NoError(t, put(t.Context(), tx, "tx lost", "a", eventstore.After(1)))
		require.ErrorIs(t, put(t.Context(), tx, "another", "a", eventstore.After(1)), eventstore.ErrArgument)
		next, nextTx := acquire(t, other, "tx lost", long)
		require.ErrorIs(t, put(t.Context(), tx, "tx lost", "lost", eventstore.After(2)), listener.ErrFenced)
		require.Equal(t, "a", value(t, "tx lost"))
		require.NoError(t, nextTx.InTx(t.Context(), "tx lost", func(x T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			require.Equal(t, eventstore.After(1), at)
			return eventstore.After(2), effects.Put(x, "tx lost", "b")
		}))
		refused(t, l, "tx lost")
		require.NoError(t, next.Release(t.Context()))
		require.Equal(t, "b", value(t, "tx lost"))
	})
	t.Run("no lease is acquired during a transaction", func(t *testing.T) {
		l, tx := acquire(t, s, "tx long", short)
		var next listener.Lease
		var acquired, committing time.Time
		got := make(chan error, 1) // sent after next and acquired are set
		err := tx.InTx(t.Context(), "tx long", func(x T, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			go func() {
				var err error
				next, err = other.Acquire(t.Context(), "tx long", "waiting instance", long)
				acquired = time.Now()
				got <- err
			}()
			for end := time.After(2 * short); ; {
				select {
				case <-end:
					committing = time.Now()
					return eventstore.After(1), effects.Put(x, "tx long", "a")
				case err := <-got:
					t.Errorf("the lease was acquired during a transaction: %v", err)
					return eventstore.After(1), errors.New("stop")
				case <-time.After(short / 5):
				}
				effects.Get(x, "tx long") // the database may end a transaction that is idle
				if err := l.Renew(t.Context()); err != nil {
					t.Errorf("renew the lease during its own transaction: %v", err)
				}
			}
		})
		require.NoError(t, err)
		require.NoError(t, <-got)
		require.GreaterOrEqual(t, acquired.Sub(committing), short-short/10, "the transaction has renewed the lease")
		at, err := next.Load(t.Context(), "tx long")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(1), at)
		refused(t, l, "tx long")
	})
}
