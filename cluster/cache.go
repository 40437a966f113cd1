package cluster

import (
	"context"
	"sync"
	"time"
)

// viewCache spares overloaded nodes repeated requests for the member list. It keeps their replies for a while, and lets
// goroutines wait for a fetch in progress instead of starting their own. It is safe for concurrent use.
type viewCache struct {
	mu       sync.Mutex
	views    []view
	until    time.Time                 // when the cached views expire
	expected map[*gossipRound]struct{} // holds the slow fetches in progress, whose results others wait for
	arrived  chan struct{}             // is closed, then set to nil, when the expected map becomes empty
}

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

// await returns the cached member lists, or nil. If other goroutines are fetching the lists from overloaded nodes, it
// first waits until they finish or ctx is done, so that the caller need not add requests of its own.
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

// arrival returns a channel that is closed when all fetches from overloaded nodes end, or nil if none is in progress.
func (c *viewCache) arrival() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.arrived
}

// expect registers r as a slow fetch of the member list. Callers of await then block until stopExpecting(r) is called.
func (c *viewCache) expect(r *gossipRound) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.arrived == nil {
		c.expected = make(map[*gossipRound]struct{})
		c.arrived = make(chan struct{})
	}
	c.expected[r] = struct{}{}
}

// stopExpecting unregisters r as a slow fetch of the member list. If r was the last, it wakes the callers of await.
func (c *viewCache) stopExpecting(r *gossipRound) {
	c.mu.Lock()
	defer c.mu.Unlock()

	delete(c.expected, r)
	if len(c.expected) == 0 && c.arrived != nil {
		close(c.arrived)
		c.arrived = nil
	}
}
