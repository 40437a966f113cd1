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
	expected map[*gossipRound]struct{} // the slow gossip rounds that other goroutines are waiting for
	arrived  chan struct{}             // closed to wake those goroutines when the last such round ends; nil if none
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

// await returns the cached member lists, or nil if there are none. If another goroutine is already fetching them from
// overloaded nodes, it waits for that fetch first, to avoid adding load. It stops waiting when ctx is done.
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

// arrival returns a channel that closes once no slow gossip request is pending. It returns nil if none is pending now.
func (c *viewCache) arrival() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.arrived
}

// expect makes other goroutines wait for r's member list instead of fetching their own, until stopExpecting is called.
func (c *viewCache) expect(r *gossipRound) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.arrived == nil {
		c.expected = make(map[*gossipRound]struct{})
		c.arrived = make(chan struct{})
	}
	c.expected[r] = struct{}{}
}

// stopExpecting tells other goroutines to stop waiting for r's member list. They wake once no other fetch is awaited.
func (c *viewCache) stopExpecting(r *gossipRound) {
	c.mu.Lock()
	defer c.mu.Unlock()

	delete(c.expected, r)
	if len(c.expected) == 0 && c.arrived != nil {
		close(c.arrived)
		c.arrived = nil
	}
}
