package cluster

import (
	"context"
	"sync"
	"time"
)

// viewCache caches the gossip replies of overloaded nodes, so that callers reuse them for a while instead of asking
// again. It also tracks the rounds of gossip requests that are waiting for such nodes, so that other callers can
// share their result. It is safe for concurrent use.
type viewCache struct {
	mu       sync.Mutex
	views    []view
	until    time.Time                 // when the cached views expire
	expected map[*gossipRound]struct{} // discovery attempts that still expect replies from overloaded nodes
	arrived  chan struct{}             // closed when expected becomes empty; nil while it is empty
}

// store caches views for the duration d.
func (c *viewCache) store(views []view, d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.views = views
	c.until = time.Now().Add(d)
}

func (c *viewCache) invalidate() { c.store(nil, 0) }

// current returns the cached views, or nil if they have expired. The caller must not modify them.
func (c *viewCache) current() []view {
	c.mu.Lock()
	defer c.mu.Unlock()

	if time.Now().Before(c.until) {
		return c.views
	}
	return nil
}

// await returns the cached member lists, or nil. If other goroutines are waiting for gossip from overloaded nodes, it
// first blocks until they stop or ctx is done, so that the caller can reuse their result instead of adding load.
func (c *viewCache) await(ctx context.Context) []view {
	arrived := c.arrival()
	if arrived != nil {
		select {
		case <-arrived:
		case <-ctx.Done():
		}
	}
	return c.current()
}

// arrival returns a channel that stopExpecting closes once no discovery attempt is waiting for replies from overloaded
// nodes any more. It returns nil if none is waiting now.
func (c *viewCache) arrival() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()

	return c.arrived
}

// expect records that a gossip round is waiting for overloaded nodes, so that other callers wait for its result instead
// of sending more requests. The code that runs the round must call stopExpecting afterward.
func (c *viewCache) expect(r *gossipRound) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.arrived == nil {
		c.expected = make(map[*gossipRound]struct{})
		c.arrived = make(chan struct{})
	}
	c.expected[r] = struct{}{}
}

// stopExpecting records that a gossip round is no longer waiting for overloaded nodes. Once no round is waiting, it
// unblocks the callers of await.
func (c *viewCache) stopExpecting(r *gossipRound) {
	c.mu.Lock()
	defer c.mu.Unlock()

	delete(c.expected, r)
	if len(c.expected) == 0 && c.arrived != nil {
		close(c.arrived)
		c.arrived = nil
	}
}
