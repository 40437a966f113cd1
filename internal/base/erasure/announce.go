package erasure

import (
	"context"
	"sync"
	"time"
	"weak"
)

// Cache is a cache of keys, as far as an announcement needs it.
type Cache struct {
	Keep  time.Duration
	Clear func()
}

var caches sync.Map // has a weak.Pointer[Cache] for each cache of the process

// Register makes Announce clear a cache for as long as the caller keeps it.
func Register(c *Cache) { caches.Store(weak.Make(c), nil) }

// maxSkew is how far the server's clock may be behind ours.
const maxSkew = time.Hour

// Announce clears the caches that may have a key from before an erasure at the given time. So a rebuild, which meets
// old erasures, keeps its keys.
func Announce(at time.Time) {
	for key := range caches.Range {
		switch c := key.(weak.Pointer[Cache]).Value(); {
		case c == nil:
			caches.Delete(key)
		case time.Since(at) < c.Keep+maxSkew:
			c.Clear()
		}
	}
}

// maxNoticed limits the memory of noticed. An event that it has forgotten only clears the caches once more.
const maxNoticed = 10_000

// noticed has the IDs of the events that have cleared the caches. Each key that was read since is newer than them.
var noticed = struct {
	sync.Mutex
	ids map[[16]byte]bool
}{ids: make(map[[16]byte]bool)}

// Notice calls Announce if an event tells of an erasure, and the process meets it for the first time. Otherwise no state
// of a stream with such an event could stay in a cache.
func Notice(id [16]byte, metadata []byte, created time.Time) {
	if Marked(metadata) == "" {
		return
	}

	noticed.Lock()
	defer noticed.Unlock()
	if noticed.ids[id] {
		return
	}
	if len(noticed.ids) >= maxNoticed {
		clear(noticed.ids)
	}
	noticed.ids[id] = true
	Announce(created)
}

type unannouncedKey struct{}

// Unannounced returns a context for handlers that may not get the event of an erasure, and so can use no cached key.
func Unannounced(ctx context.Context) context.Context {
	return context.WithValue(ctx, unannouncedKey{}, true)
}

// IsUnannounced reports whether ctx comes from Unannounced.
func IsUnannounced(ctx context.Context) bool { return ctx.Value(unannouncedKey{}) != nil }
