package transport

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/base/linked"
)

// limiter limits what is in flight: the number of operations, or the bytes of appends. It has max slots. While slots
// are free, taking one costs one atomic operation. When there are none, callers wait in a queue.
type limiter struct {
	max         int64
	waitLimit   *waitLimit
	used        atomic.Int64
	waiterCount atomic.Int64 // the waiters and the drainers, which can be read without the lock

	mu       sync.Mutex
	waiters  linked.List[waiter] // so that removing one costs the same in a queue of any length
	unused   sync.Pool           // of *waiter, so that waiting allocates nothing
	drainers []chan struct{}     // closed when no slot is used
}

// waiter is a caller that waits for n slots.
type waiter struct {
	n     int64
	ready chan struct{} // gets a value when the caller has its slots
	link  linked.Link[waiter]
}

// waitLimit counts the callers that wait for a slot or for a connection, and limits their number.
type waitLimit struct {
	max int64 // -1 for any number
	n   atomic.Int64
}

// enter counts one more caller. It returns false if too many are waiting. With must, it always returns true.
func (w *waitLimit) enter(must bool) bool {
	if n := w.n.Add(1); must || w.max < 0 || n <= w.max {
		return true
	}
	w.n.Add(-1)
	return false
}

func (w *waitLimit) leave() { w.n.Add(-1) }

// acquire takes n slots, and waits for them until ctx ends. If n is larger than max, it takes all slots.
func (l *limiter) acquire(ctx context.Context, n int64) error {
	n = min(n, l.max)
	if l.tryAcquire(n) {
		return nil
	}
	return l.wait(ctx, n)
}

func (l *limiter) wait(ctx context.Context, n int64) error {
	l.mu.Lock()
	// Count the caller before the second attempt. A release after that attempt then sees that a caller waits.
	l.waiterCount.Add(1)
	if l.waiters.First() == nil && l.take(n) {
		l.waiterCount.Add(-1)
		l.mu.Unlock()
		return nil
	}
	if !l.waitLimit.enter(false) {
		l.waiterCount.Add(-1)
		l.mu.Unlock()
		return ErrQueueFull
	}
	defer l.waitLimit.leave()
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
	case <-w.ready: // the caller got its slots at the same time
		l.used.Add(-n)
	default:
		l.remove(w)
	}
	l.wakeWaiters() // also if no slot has become free, because the next callers may need fewer
	l.wakeDrainers()
	return ctx.Err()
}

// tryAcquire takes n slots if they are free and no other caller waits.
func (l *limiter) tryAcquire(n int64) bool { return l.waiterCount.Load() == 0 && l.take(n) }

// take never lets used exceed the limit, not even for a moment: a release in that moment would wake nobody.
func (l *limiter) take(n int64) bool {
	for used := l.used.Load(); used+n <= l.max; used = l.used.Load() {
		if l.used.CompareAndSwap(used, used+n) {
			return true
		}
	}
	return false
}

// release gives back n slots. The callers that have waited longest get them.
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

func (l *limiter) wakeDrainers() {
	if len(l.drainers) > 0 && l.used.Load() == 0 {
		for _, e := range l.drainers {
			close(e)
			l.waiterCount.Add(-1)
		}
		l.drainers = nil
	}
}

// waitUntilUnused waits until no slot is used, or until ctx ends.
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
