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
	expected map[*gossipRound]struct{} // slow discovery attempts in progress; others wait to share their result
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

// await returns the cached member lists, or nil. Another goroutine may be fetching them from overloaded nodes right
// now. To add no load, await first waits until all such fetches are over or ctx is done.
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

// arrival lets a caller wait for other goroutines that are fetching the member list from overloaded nodes. It returns a
// channel that is closed when they are all done, or nil if there are none.
func (c *viewCache) arrival() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()

	return c.arrived
}

// expect announces that the discovery attempt r is waiting for overloaded nodes. Other goroutines then wait to share
// what r finds, instead of sending more requests. The caller must call stopExpecting afterward.
func (c *viewCache) expect(r *gossipRound) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.arrived == nil {
		c.expected = make(map[*gossipRound]struct{})
		c.arrived = make(chan struct{})
	}
	c.expected[r] = struct{}{}
}

// stopExpecting tells other goroutines not to wait for the result of the discovery attempt r any longer. Once no
// attempt is left to wait for, they wake up, and either use the cache or send their own requests.
func (c *viewCache) stopExpecting(r *gossipRound) {
	c.mu.Lock()
	defer c.mu.Unlock()

	delete(c.expected, r)
	if len(c.expected) == 0 && c.arrived != nil {
		close(c.arrived)
		c.arrived = nil
	}
}
