package cluster

import (
	"context"
	"sync"
	"time"
)

// keptViews caches the gossip replies of overloaded nodes, so that callers reuse them for a while instead of asking
// again. It also tracks the gossip rounds that are waiting for such nodes, so that other callers can wait for the same
// result. It is safe for concurrent use.
type keptViews struct {
	mu       sync.Mutex
	views    []view
	until    time.Time            // when the cached views expire
	expected map[*survey]struct{} // the rounds that are waiting for overloaded nodes
	arrived  chan struct{}        // closed when the last of these rounds stops waiting; nil while no round waits
}

// keep caches views for the duration d.
func (k *keptViews) keep(views []view, d time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()

	k.views, k.until = views, time.Now().Add(d)
}

func (k *keptViews) forget() { k.keep(nil, 0) }

// current returns the cached views, or nil if they have expired. The caller must not modify them.
func (k *keptViews) current() []view {
	k.mu.Lock()
	defer k.mu.Unlock()

	if time.Now().Before(k.until) {
		return k.views
	}
	return nil
}

// await blocks until no gossip round is waiting for overloaded nodes, or until ctx is done. It then returns the cached
// views, or nil if there are none.
func (k *keptViews) await(ctx context.Context) []view {
	arrived := k.arrival()
	if arrived != nil {
		select {
		case <-arrived:
		case <-ctx.Done():
		}
	}
	return k.current()
}

// arrival returns a channel that is closed once no gossip round is waiting for overloaded nodes. It returns nil if no
// round is waiting now.
func (k *keptViews) arrival() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()

	return k.arrived
}

// expect records that a gossip round is waiting for overloaded nodes, so that other callers wait for its result. The
// code that runs the round must call stopExpecting afterward.
func (k *keptViews) expect(s *survey) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.arrived == nil {
		k.expected, k.arrived = make(map[*survey]struct{}), make(chan struct{})
	}
	k.expected[s] = struct{}{}
}

// stopExpecting records that a gossip round is no longer waiting. If it was the last, the callers of await continue.
func (k *keptViews) stopExpecting(s *survey) {
	k.mu.Lock()
	defer k.mu.Unlock()

	delete(k.expected, s)
	if len(k.expected) == 0 && k.arrived != nil {
		close(k.arrived)
		k.arrived = nil
	}
}
