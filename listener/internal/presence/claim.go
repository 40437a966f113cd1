package presence

import (
	"context"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// Store is a checkpoint store that knows of these locks.
type Store interface {
	// Attend returns a share of the lock of the store's pool, or nil if the store has no such lock. It waits for the
	// first attempt to take the lock, but only until ctx is done. The share outlasts ctx.
	Attend(ctx context.Context) Share
	// FindGone returns the promises whose process seems to have died. It takes ReconnectTime if there are any. After an
	// error it returns none.
	FindGone(ctx context.Context, ttl time.Duration, promises ...Promise) []Promise
}

// Share is one use of a lock. The process keeps the lock, and takes it again after a loss, until each share has left.
type Share interface {
	// Promise returns what the process can promise now, which is nothing while it lacks the lock.
	Promise() Promise
	// Leave ends this use, and must be called once. The last call waits until the lock's connection is closed.
	Leave()
}

// shortTTL is the longest Config.LeaseTTL with which a listener makes no claims. Such a lease expires about as soon as
// a standby could find the lock free.
const shortTTL = 2 * time.Second

// Claim has the share of one lease or one membership record. The listener owns it, so the share also ends if the lease
// is never released. It reaches the store in a context, which passes through stores that wrap another one.
//
// A nil Claim promises nothing and finds nothing. Attend and Close must be called by one goroutine, and the other
// methods are safe for concurrent use.
type Claim struct {
	ttl time.Duration

	mu       sync.Mutex // guards the fields below
	store    Store
	share    Share
	withheld int // counts the calls of Withhold that have not ended
}

// NewClaim returns a claim that the caller must close, or nil if the leases of this listener have to expire.
func NewClaim(cfg *settings.Settings) *Claim {
	if !cfg.IsTx || cfg.LeaseTTL <= shortTTL {
		return nil
	}
	return &Claim{ttl: cfg.LeaseTTL}
}

type claimKey struct{}

// In returns the context for a call of the store's Acquire or Load.
func (c *Claim) In(ctx context.Context) context.Context { return context.WithValue(ctx, claimKey{}, c) }

// Offer gives a store to the claim in ctx, and returns that claim. The store calls it from Acquire and Load.
func Offer(ctx context.Context, store Store) *Claim {
	c, _ := ctx.Value(claimKey{}).(*Claim)
	if c == nil {
		return nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.store = store
	return c
}

// parts returns the store and the share. Each is nil if the claim has none.
func (c *Claim) parts() (Store, Share) {
	if c == nil {
		return nil, nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return c.store, c.share
}

// Attend gets a share from the store that was offered, unless the claim has one. It waits for the lock for at most a
// sixth of Config.LeaseTTL. If the lock comes later, so does the promise.
func (c *Claim) Attend(ctx context.Context) {
	store, share := c.parts()
	if store == nil || share != nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, c.ttl/6)
	defer cancel()
	share = store.Attend(ctx)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.share = share
}

// Promise returns what the lease or the record should say now.
func (c *Claim) Promise() Promise {
	if c == nil {
		return Promise{}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.share == nil || c.withheld > 0 {
		return Promise{}
	}
	return c.share.Promise()
}

// Withhold makes the claim promise nothing until resume is called. If mayHavePromised is true, the store can still have
// an earlier promise.
func (c *Claim) Withhold() (resume func(), mayHavePromised bool) {
	if _, share := c.parts(); share == nil {
		return func() {}, false
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.withheld++
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.withheld--
	}, true
}

// FindGone calls the method of that name of the store that was offered, if any.
func (c *Claim) FindGone(ctx context.Context, promises []Promise) []Promise {
	store, _ := c.parts()
	if store == nil {
		return nil
	}
	return store.FindGone(ctx, c.ttl, promises...)
}

// Close ends the share. Call it once, when no more work is done under the lease or the record.
func (c *Claim) Close() {
	if _, share := c.parts(); share != nil {
		share.Leave()
	}
}
