package listener_test

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// leasedTxStore is a memoryTxStore with leases.
type leasedTxStore struct {
	*memoryTxStore

	mu     sync.Mutex              // guards the fields below
	leases map[string]*memoryLease // leases that were not released, by name
	denied map[string]bool         // the names whose leases may not be renewed
	count  int                     // number of leases so far
}

func newLeasedTxStore() *leasedTxStore {
	return &leasedTxStore{memoryTxStore: newTxStore(), leases: map[string]*memoryLease{}}
}

type memoryLease struct {
	store       *leasedTxStore
	name, owner string
	number      int // the number of this lease
	ttl         time.Duration
	until       time.Time // guarded by the mu of the store
}

func (l *leasedTxStore) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	for {
		if err := l.acquireLock(ctx); err != nil {
			return nil, err
		}
		l.mu.Lock()
		have := l.leases[name]
		mine := &memoryLease{store: l, name: name, owner: owner, ttl: ttl, until: time.Now().Add(ttl)}
		wait := timing.LeasePoll(ttl)
		free := have == nil || !time.Now().Before(have.until) || have.owner == owner && listener.MayReclaimLease(ctx)
		if free {
			l.count++
			mine.number, l.leases[name] = l.count, mine
		} else {
			wait = min(wait, time.Until(have.until))
		}
		l.mu.Unlock()
		l.releaseLock()
		if free {
			return mine, nil
		}
		if err := pause.For(ctx, wait); err != nil {
			return nil, err
		}
	}
}

// update changes the lease if it is still valid.
func (l *memoryLease) update(change func()) error {
	l.store.mu.Lock()
	defer l.store.mu.Unlock()
	if l.store.leases[l.name] != l {
		return fmt.Errorf("%q: %w", l.owner, listener.ErrFenced)
	}
	change()
	return nil
}

func (l *memoryLease) extend() { l.until = time.Now().Add(l.ttl) }

func (l *memoryLease) Renew(context.Context) error {
	l.store.mu.Lock()
	isDenied := l.store.denied[l.name]
	l.store.mu.Unlock()
	if isDenied {
		return eventstore.ErrAccessDenied
	}
	return l.update(l.extend)
}

// denyRenewals replaces the names whose leases may not be renewed.
func (l *leasedTxStore) denyRenewals(names map[string]bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.denied = names
}

func (l *memoryLease) Release(context.Context) error {
	return l.update(func() { delete(l.store.leases, l.name) })
}

func (l *memoryLease) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if name != l.name {
		return eventstore.Checkpoint{}, eventstore.ErrArgument
	}
	return l.store.Load(ctx, name)
}

func (l *memoryLease) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return l.InTx(ctx, name, func(p *txData, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		p.ids[name] = listener.CheckpointID(ctx)
		return at, nil
	})
}

func (l *memoryLease) InTx(ctx context.Context, name string, do func(p *txData, at eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	if name != l.name {
		return eventstore.ErrArgument
	}
	return l.store.InTx(ctx, name, func(p *txData, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		if err := l.update(func() {}); err != nil { // the store is locked, so the lease cannot be acquired in the meantime
			return at, err
		}
		at, err := do(p, at)
		_ = l.update(l.extend)
		return at, err
	})
}
