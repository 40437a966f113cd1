package engine

import (
	"container/list"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/pause"
)

// DefaultCacheBytes is how much memory the states in a cache may need by default.
const DefaultCacheBytes = 64 << 20

// Entry is a part of each state in a Cache.
type Entry struct {
	Mark
	bytes int // of all events that were included
}

// Include makes an event the last one of the entry.
func (en *Entry) Include(e *eventstore.Event) {
	const overhead = 100 // so that empty events count too
	en.Last, en.ID = e.Number, e.ID
	en.bytes += len(e.Data) + len(e.Metadata) + overhead
}

func (en *Entry) entry() *Entry { return en }

// State is a pointer to a struct that embeds Entry. A state does not change while it is in a cache.
type State interface {
	comparable
	entry() *Entry
}

// Cache has the states of the streams that were used last. A state that is too large for the cache by itself pushes out no
// others, but only the last such state.
type Cache[S State] struct {
	MaxBytes  int
	MaxWeight int
	Weight    func(S) int
	Size      func(S) int // in bytes; with nil, the cache measures the states

	mu       sync.Mutex // guards the fields below
	items    map[string]*list.Element
	used     list.List // of *item[S], the last used first
	bytes    int
	weight   int
	oversize *list.Element            // does not count in bytes and weight
	loading  map[string]chan struct{} // closed when the load of a key has ended
}

type item[S State] struct {
	key           string
	state         S
	bytes, weight int
	size
}

// size is the memory that a state needed when Entry.bytes was at.
type size struct{ measured, at int }

// Get returns the state of a key, or nil.
func (c *Cache[S]) Get(key string) (state S) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if place := c.items[key]; place != nil {
		c.used.MoveToFront(place)
		state = place.Value.(*item[S]).state
	}
	return state
}

// Load calls read with the state of a key. If there is none, only one caller at a time reads, so that the others can begin
// with its state.
func (c *Cache[S]) Load(ctx context.Context, key string, read func(known S) (S, error)) (none S, err error) {
	for {
		c.mu.Lock()
		known, other := c.items[key] != nil, c.loading[key]
		if !known && other == nil {
			break
		}
		if c.mu.Unlock(); known {
			return read(c.Get(key))
		}
		select {
		case <-other:
		case <-ctx.Done():
			return none, fmt.Errorf("wait for other callers: %w", pause.ContextError(ctx, nil))
		}
	}
	if c.loading == nil {
		c.loading = make(map[string]chan struct{})
	}
	done := make(chan struct{})
	c.loading[key] = done
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.loading, key)
		close(done)
	}()
	return read(none)
}

// Replace stores a state that was computed from the state old. If another goroutine has stored one meanwhile, the newer one
// stays. Replace reports whether next was stored.
func (c *Cache[S]) Replace(key string, old, next S) bool {
	it, en := &item[S]{key: key, state: next, weight: c.Weight(next)}, next.entry()
	c.mu.Lock()
	if place := c.items[key]; place != nil {
		it.size = place.Value.(*item[S]).size
	}
	// Between two measurements, a state is taken to grow by the size of its events. So the work of measuring grows no faster
	// than the events.
	if c.Size != nil {
		it.size = size{c.Size(next), en.bytes}
	} else if added := en.bytes - it.at; it.measured == 0 || added < 0 || added > it.measured/4 {
		c.mu.Unlock()
		it.size = size{sizeOf(next), en.bytes}
		c.mu.Lock()
	}
	defer c.mu.Unlock()
	if place := c.items[key]; place != nil {
		held := place.Value.(*item[S]).state
		if m := held.entry(); held != old && (m.Connection > en.Connection || m.Connection == en.Connection && m.Last >= en.Last) {
			return false
		}
		c.remove(place)
	}
	it.bytes = len(key) + it.measured + en.bytes - it.at
	c.add(it)
	return true
}

func (c *Cache[S]) add(it *item[S]) {
	if c.items == nil {
		c.items = make(map[string]*list.Element)
	}
	place := c.used.PushFront(it)
	c.items[it.key] = place
	if it.bytes > c.MaxBytes || it.weight > c.MaxWeight {
		if c.oversize != nil {
			c.remove(c.oversize)
		}
		it.bytes, it.weight, c.oversize = 0, 0, place
	}
	for c.bytes, c.weight = c.bytes+it.bytes, c.weight+it.weight; c.bytes > c.MaxBytes || c.weight > c.MaxWeight; {
		c.remove(c.used.Back())
	}
}

func (c *Cache[S]) remove(place *list.Element) {
	it := c.used.Remove(place).(*item[S])
	delete(c.items, it.key)
	if c.bytes, c.weight = c.bytes-it.bytes, c.weight-it.weight; place == c.oversize {
		c.oversize = nil
	}
}

// Keys returns the keys with a state, in alphabetical order.
func (c *Cache[S]) Keys() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.items))
}
