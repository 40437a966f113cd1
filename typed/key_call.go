package typed

import (
	"context"
	"sync"

	"github.com/goeventstore/eventstore/internal/app/erasure"
)

// keyCall travels in the context of one call to a key store. It tells our stores what the key is needed
// for, and takes their findings back. Unlike an extra method, it gets through when the program wraps a store.
//
// A wrapper can rename the person, change the key or ask several stores. So a store still returns what the Keys
// interface promises, and only the caller draws conclusions from the findings.
type keyCall struct {
	id          keyID // the ID of the key that Find is called for, if hasID is true
	hasID       bool
	mayUseCache bool   // Find may answer from a cache; it requires hasID
	value       []byte // the value that the result of Key will encrypt, or nil if it need not be checked

	mu     sync.Mutex // a wrapper can call several stores at once
	report keyReport
}

// keyReport is what the stores have found during a keyCall.
type keyReport struct {
	cache       personCache     // the cache that returned last
	expiry      *erasure.Expiry // how long the key from that cache may be used; nil if it did not supply the key
	missing     error           // says that a store never had the wanted key; it wraps ErrKeyMissing
	mayBeErased bool            // a store may have had the wanted key
}

// keyCallOf returns the call that a context belongs to, or nil if the program calls a store directly.
func keyCallOf(ctx context.Context) *keyCall {
	call, _ := erasure.LookupOf(ctx).(*keyCall)
	return call
}

// in returns a copy of ctx that carries the call.
func (c *keyCall) in(ctx context.Context) context.Context {
	return erasure.WithLookup(ctx, c)
}

// reportCache records that the call has passed through a cache.
func (c *keyCall) reportCache(cache personCache, expiry *erasure.Expiry) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.report.cache = cache
	c.report.expiry = expiry
}

// WantedID implements erasure.Lookup.
func (c *keyCall) WantedID() (keyID, bool) { return c.id, c.hasID }

// ReportMissing implements erasure.Lookup.
func (c *keyCall) ReportMissing(missing error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if missing == nil {
		c.report.mayBeErased = true
		return
	}
	c.report.missing = missing
}

func (c *keyCall) result() keyReport {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.report
}

// find asks a store for the key with the ID c.id. An erased key may have been replaced, so the caller must check the ID
// of the result. If the key was clearly never stored, the store's answer comes with an error that wraps ErrKeyMissing.
func (c *keyCall) find(ctx context.Context, keys Keys, person string) (k Key, found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, keyStoreTimeout)
	defer cancel()

	k, found, err = keys.Find(c.in(ctx), person)
	isWanted := found && k.id() == c.id
	if err != nil || isWanted {
		return k, found, err
	}

	if report := c.result(); !report.mayBeErased {
		return k, found, report.missing
	}
	return k, found, nil
}
