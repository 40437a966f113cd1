package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
)

// errPoolFull means that a call timed out or was canceled while it waited for a free connection. It does not mean that
// the database is unhealthy.
var errPoolFull = errors.New("the connection pool is full")

// do runs f in a transaction. It returns errPoolFull if ctx ends during the wait for a free connection.
func (s *Store[T]) do(ctx context.Context, f func(tx T) error) error {
	hasStarted := false
	err := s.db.Do(ctx, func(tx T) error {
		hasStarted = true
		return f(tx)
	})
	return s.explainWait(ctx, err, hasStarted)
}

// explainWait replaces err with errPoolFull if ctx was done before the transaction started and all connections are in
// use. It returns any other error unchanged.
func (s *Store[T]) explainWait(ctx context.Context, err error, hasStarted bool) error {
	hasWaitedInVain := err != nil && !hasStarted && ctx.Err() != nil
	if hasWaitedInVain && s.isPoolFull() {
		_, limit := s.db.Connections()
		return fmt.Errorf("%w: all its connections (%d) are in use; enlarge it, or give the store a pool of its own",
			errPoolFull, limit)
	}
	return err
}

func (s *Store[T]) isPoolFull() bool {
	inUse, limit := s.db.Connections()
	return limit > 0 && inUse >= limit
}

// slots is a semaphore that limits how many transactions listeners may run on one connection pool at a time. It leaves
// one connection free, so that busy listeners cannot starve lease renewals and the application's own queries.
type slots struct {
	taken chan struct{} // has a value for each running transaction
	users int           // counts the transactions that run or wait; guarded by slotsMu
}

// slotsOfPool maps each database connection pool to the semaphore that limits its transactions, so that all Store
// values on one pool share the limit. An entry exists only while a transaction holds or waits for the semaphore.
var (
	slotsMu     sync.Mutex
	slotsOfPool = make(map[any]*slots)
)

// takeSlot waits until the pool has a free slot. Unless it fails, the caller must call release.
func (s *Store[T]) takeSlot(ctx context.Context) (release func(), err error) {
	pool := s.db.Pool()
	shared := joinSlots(pool, s.slotCount())
	select {
	case shared.taken <- struct{}{}:
		return func() {
			<-shared.taken
			leaveSlots(pool)
		}, nil
	case <-ctx.Done():
		leaveSlots(pool)
		return nil, ctx.Err()
	}
}

func (s *Store[T]) slotCount() int {
	if s.db.IsSQLite() {
		return 1 // SQLite allows only one writer
	}
	_, limit := s.db.Connections()
	return max(cmp.Or(limit, math.MaxInt32)-1, 1)
}

func joinSlots(pool any, count int) *slots {
	slotsMu.Lock()
	defer slotsMu.Unlock()

	shared := slotsOfPool[pool]
	if shared == nil {
		shared = &slots{taken: make(chan struct{}, count)}
		slotsOfPool[pool] = shared
	}
	shared.users++
	return shared
}

func leaveSlots(pool any) {
	slotsMu.Lock()
	defer slotsMu.Unlock()

	shared := slotsOfPool[pool]
	shared.users--
	if shared.users == 0 {
		delete(slotsOfPool, pool)
	}
}
