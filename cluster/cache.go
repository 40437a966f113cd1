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
	expected map[*gossipRound]struct{} // slow discovery attempts in progress; others wait to share their result
	arrived  chan struct{}             // closed when expected becomes empty; nil while it is empty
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

// arrival returns a channel that is closed when all slow fetches of the member list have ended, or nil if none runs.
func (c *viewCache) arrival() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.arrived
}

// expect makes other goroutines wait for the member list that r is fetching. The caller must call stopExpecting later.
func (c *viewCache) expect(r *gossipRound) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.arrived == nil {
		c.expected = make(map[*gossipRound]struct{})
		c.arrived = make(chan struct{})
	}
	c.expected[r] = struct{}{}
}

// stopExpecting undoes expect. The waiting goroutines wake up once no other fetch is expected.
func (c *viewCache) stopExpecting(r *gossipRound) {
	c.mu.Lock()
	defer c.mu.Unlock()

	delete(c.expected, r)
	if len(c.expected) == 0 && c.arrived != nil {
		close(c.arrived)
		c.arrived = nil
	}
}
