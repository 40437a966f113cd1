package typed

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/erasure"
)

// CachedKeys returns keys that are kept in memory for a time after they were read, to decrypt events. Without it, each
// event with personal data needs a read of its key.
//
// An Erase of the result takes effect in this process at once. Other processes can read the data until their time is
// over. Packages eventsrc and atomicstore keep a value that was computed from personal data as long as its keys are kept.
func CachedKeys(keys Keys, keep time.Duration) Keys {
	return &cachedKeys{Keys: keys, keep: keep, known: make(map[keyID]cachedKey)}
}

// keyID is the first part of a Key. Each new key has another one.
type keyID [keyIDSize]byte

func (k *Key) id() keyID { return keyID(k[:keyIDSize]) }

type cachedKeys struct {
	Keys
	keep time.Duration

	mu     sync.Mutex
	erased atomic.Int64 // how often Erase was called; a key that was read before must not be kept
	known  map[keyID]cachedKey
}

type cachedKey struct {
	person string
	key    Key
	gone   bool      // the key was erased
	until  time.Time // when to read it again
}

// maxCached bounds the memory of the cache, which is emptied when it is full.
const maxCached = 10_000

// findID returns the key of a person with this id, and how long it may be used. The expiry is nil if it was erased.
func (c *cachedKeys) findID(ctx context.Context, person string, id keyID) (Key, *erasure.Expiry, error) {
	c.mu.Lock()
	known, erased := c.known[id], c.erased.Load()
	c.mu.Unlock()
	if now := time.Now(); !now.Before(known.until) {
		k, found, err := findStored(ctx, c.Keys, person, id)
		if err != nil {
			return k, nil, err
		}
		known = cachedKey{person: person, key: k, gone: !found || k.id() != id, until: now.Add(c.keep)}
		c.remember(id, known, erased)
	}
	if known.gone {
		return Key{}, nil, nil
	}
	return known.key, &erasure.Expiry{Until: known.until, Erasures: &c.erased, Seen: erased}, nil
}

// remember keeps a key, unless Erase was called while it was read.
func (c *cachedKeys) remember(id keyID, k cachedKey, erased int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.known) >= maxCached {
		clear(c.known)
	}
	if c.erased.Load() == erased {
		c.known[id] = k
	}
}

// Erase implements Keys.
func (c *cachedKeys) Erase(ctx context.Context, person string) error {
	defer c.forget(person) // also a key that is read meanwhile
	return c.Keys.Erase(ctx, person)
}

func (c *cachedKeys) forget(person string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.erased.Add(1)
	for id, k := range c.known {
		if k.person == person {
			delete(c.known, id)
		}
	}
}
