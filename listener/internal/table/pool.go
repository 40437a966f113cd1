package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
)

// errPoolFull means that a call has ended while it waited for a free connection. That says nothing about the database.
var errPoolFull = errors.New("the connection pool is full")

// do runs a transaction, and tells a full pool from a database that does not answer.
func (s *Store[T]) do(ctx context.Context, f func(tx T) error) error {
	hasBegun := false
	err := s.db.Do(ctx, func(tx T) error {
		hasBegun = true
		return f(tx)
	})
	return s.explainWait(ctx, err, hasBegun)
}

// explainWait names a full pool as the reason why a call has not begun in time.
func (s *Store[T]) explainWait(ctx context.Context, err error, hasBegun bool) error {
	hasWaitedInVain := err != nil && !hasBegun && ctx.Err() != nil
	if hasWaitedInVain && s.isPoolFull() {
		_, limit := s.db.Connections()
		return fmt.Errorf("%w: all its connections (%d) are in use; enlarge it, or give the store a pool of its own", errPoolFull, limit)
	}
	return err
}

func (s *Store[T]) isPoolFull() bool {
	inUse, limit := s.db.Connections()
	return limit > 0 && inUse >= limit
}

// slots limits the transactions of leases on one pool. They leave one connection free, so that renewals and the
// application's queries do not queue behind a rebuild.
type slots struct {
	taken chan struct{} // has a value for each running transaction
	users int           // transactions that run or wait; guarded by slotsMu
}

// All stores on a pool share its slots. The map has a pool only while a transaction runs or waits there.
var (
	slotsMu     sync.Mutex
	slotsOfPool = make(map[any]*slots)
)

// takeSlot waits until the pool has a free slot. Unless it fails, the caller must call leave.
func (s *Store[T]) takeSlot(ctx context.Context) (leave func(), err error) {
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
		return 1 // it has only one writer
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
