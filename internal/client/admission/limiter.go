package admission

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/base/linked"
)

// limiter is a weighted semaphore. It limits what is in flight, such as operations or the bytes of appends. While slots
// are free, taking some costs one atomic operation. Otherwise callers wait in a FIFO queue.
type limiter struct {
	max         int64
	waitLimit   *WaitLimit
	used        atomic.Int64
	waiterCount atomic.Int64 // len(waiters) + len(drainers), readable without the lock

	mu       sync.Mutex
	waiters  linked.List[waiter] // a linked list, so that removing a waiter takes constant time
	unused   sync.Pool           // recycles *waiter values, so that waiting allocates nothing
	drainers []chan struct{}     // one for each caller of waitUntilUnused; closed when no slot is used
}

// waiter is a caller that waits for n slots.
type waiter struct {
	n     int64
	ready chan struct{} // gets a value when the caller has its slots
	link  linked.Link[waiter]
}

// WaitLimit counts the callers that wait for a slot or for a connection, and limits their number.
type WaitLimit struct {
	max int64 // -1 for any number
	n   atomic.Int64
}

// Enter counts one more waiting caller, or returns false if too many are waiting. If must is true, it ignores the
// limit.
func (w *WaitLimit) Enter(must bool) bool {
	n := w.n.Add(1)
	if must || w.max < 0 || n <= w.max {
		return true
	}
	w.n.Add(-1)
	return false
}

// Leave counts one waiting caller less.
func (w *WaitLimit) Leave() { w.n.Add(-1) }

// Add changes the number of waiting callers by n, regardless of the limit.
func (w *WaitLimit) Add(n int64) { w.n.Add(n) }

// acquire takes n slots, and waits for them until ctx is done. If n is larger than max, it takes all slots.
func (l *limiter) acquire(ctx context.Context, n int64) error {
	n = min(n, l.max)
	if l.tryAcquire(n) {
		return nil
	}
	return l.wait(ctx, n)
}

// wait queues the caller until it gets n slots or ctx is done. It returns ErrQueueFull if too many callers wait.
func (l *limiter) wait(ctx context.Context, n int64) error {
	l.mu.Lock()
	// Count this caller as waiting before we try again to take slots, so that a release after that try will wake it.
	l.waiterCount.Add(1)
	if l.waiters.First() == nil && l.take(n) {
		l.waiterCount.Add(-1)
		l.mu.Unlock()
		return nil
	}

	if !l.waitLimit.Enter(false) {
		l.waiterCount.Add(-1)
		l.mu.Unlock()
		return ErrQueueFull
	}
	defer l.waitLimit.Leave()
	w := l.push(n)
	defer l.unused.Put(w)
	l.mu.Unlock()

	select {
	case <-w.ready:
		return nil
	case <-ctx.Done():
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-w.ready: // the slots were granted just as ctx ended, so give them back
		l.used.Add(-n)
	default:
		l.remove(w)
	}
	l.wakeWaiters() // even if we freed no slot: the next callers in line may need fewer slots than we did
	l.wakeDrainers()
	return ctx.Err()
}

// tryAcquire takes n slots if they are free and no other caller waits.
func (l *limiter) tryAcquire(n int64) bool { return l.waiterCount.Load() == 0 && l.take(n) }

// take takes n slots if they are free. It uses compare-and-swap so that the count never exceeds the limit, even
// briefly. Otherwise a concurrent release could see no free slots, and leave a waiter asleep forever.
func (l *limiter) take(n int64) bool {
	for used := l.used.Load(); used+n <= l.max; used = l.used.Load() {
		if l.used.CompareAndSwap(used, used+n) {
			return true
		}
	}
	return false
}

// release frees n slots. The callers that have waited longest get them.
func (l *limiter) release(n int64) {
	l.used.Add(-min(n, l.max))
	if l.waiterCount.Load() == 0 {
		return
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.wakeWaiters()
	l.wakeDrainers()
}

// wakeWaiters gives free slots to the waiting callers, in their order. It is called with mu held.
func (l *limiter) wakeWaiters() {
	for w := l.waiters.First(); w != nil && l.take(w.n); w = l.waiters.First() {
		l.remove(w)
		w.ready <- struct{}{}
	}
}

func (l *limiter) push(n int64) *waiter {
	w, _ := l.unused.Get().(*waiter)
	if w == nil {
		w = &waiter{ready: make(chan struct{}, 1)}
	}
	w.n = n
	l.waiters.Add(w, &w.link)
	return w
}

func (l *limiter) remove(w *waiter) {
	l.waiters.Remove(&w.link)
	l.waiterCount.Add(-1)
}

// wakeDrainers wakes the callers of waitUntilUnused if no slot is used. It is called with mu held.
func (l *limiter) wakeDrainers() {
	if len(l.drainers) > 0 && l.used.Load() == 0 {
		for _, e := range l.drainers {
			close(e)
			l.waiterCount.Add(-1)
		}
		l.drainers = nil
	}
}

// waitUntilUnused waits until no slot is used, or until ctx is done.
func (l *limiter) waitUntilUnused(ctx context.Context) error {
	done := make(chan struct{})
	l.mu.Lock()
	l.waiterCount.Add(1)
	l.drainers = append(l.drainers, done)
	l.wakeDrainers()
	l.mu.Unlock()

	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
