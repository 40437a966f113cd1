// Package indexes implements KurrentDB's secondary indexes, which list the events of user streams by category, by type,
// and all together.
//
// An index is an in-memory list of positions. Readers update it from the log, so indexes add no cost to writes and are
// built only when they are first read.
package indexes

import (
	"context"
	"math"
	"strings"
	"sync"

	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Set holds all secondary indexes of one log. Its methods are safe for concurrent use.
type Set struct {
	// SkipsLike260 emulates a bug of KurrentDB 25.1.0 to 26.0.3 that makes forward reads skip events. Those versions
	// read up to one page from their index file and then up to one page from memory, even if the file has more entries.
	// Set it before calling any method.
	SkipsLike260 bool

	log       store.Store // its records may be valid only during the callback that receives them
	startedAt int64       // the log's last commit position when the server started
	holds     store.Holds

	mu          sync.Mutex
	next        store.Position // the log position where indexing continues
	scavengedTo int64          // the log's ScavengedTo value; when that changes, we rebuild the lists below
	all         list
	categories  map[string]*list
	types       map[string]*list
}

// New returns the indexes of a log. It does not read the log.
func New(log store.Store) *Set {
	if l, ok := log.(store.Lender); ok {
		log = l.Lend()
	}
	return &Set{log: log, startedAt: log.Tip().Commit, scavengedTo: math.MinInt64}
}

// Hold keeps newly committed events out of the indexes until release is called. Calling release again has no effect.
func (s *Set) Hold() (release func()) { return s.holds.Add(s.log) }

// Last returns the commit position of the last event in any index, or -1 if the indexes are empty.
func (s *Set) Last(ctx context.Context) (commit int64, err error) {
	commit = -1
	err = s.withIndex(ctx, index.All, func(l *list) {
		if n := len(l.positions); n > 0 {
			commit = l.positions[n-1].Commit
		}
	})
	return commit, err
}

// Page returns up to limit positions from the named index, going forward or backward from the given prepare position,
// inclusive. With SkipsLike260, a forward page can be up to twice as long.
//
// Like a real server, Page selects the entries in log order and then sorts them by prepare position. The two orders
// differ only for events that were written in transactions.
func (s *Set) Page(ctx context.Context, name string, prepare int64, backward bool, limit int) (page []store.Position, err error) {
	err = s.withIndex(ctx, name, func(l *list) {
		if backward {
			page = l.backward(prepare, limit)
		} else {
			page = s.applySkipBug(l, l.forward(prepare, limit), limit)
		}
	})
	return page, err
}

// flushThreshold is how many index entries a real server buffers in memory before it flushes them to its index file. It
// also flushes them when it stops.
const flushThreshold = 50_000

// applySkipBug imitates a bug of KurrentDB 26.0 that makes forward reads of an index skip events. If the bug is
// enabled, it turns a correct page of results into the faulty page of that version. The caller must hold s.mu.
func (s *Set) applySkipBug(l *list, page []store.Position, limit int) []store.Position {
	if !s.SkipsLike260 || len(page) < limit {
		return page
	}

	// A real server keeps its newest index entries in memory, and the rest in a file. The bug occurs at the boundary
	// between them, so work out where that would be.
	added := s.all.from(func(p store.Position) bool { return p.Commit > s.startedAt })
	inMemory := added[len(added)/flushThreshold*flushThreshold:]
	if len(inMemory) == 0 || page[limit-1].Prepare >= inMemory[0].Prepare {
		return page
	}

	// Reproduce the bug: jump ahead to the newest entries and add a second page of those, skipping all in between.
	return append(page, l.forward(inMemory[0].Prepare, limit)...)
}

// After returns up to limit positions from the named index that come after p, in log order.
func (s *Set) After(ctx context.Context, name string, p store.Position, limit int) (page []store.Position, err error) {
	err = s.withIndex(ctx, name, func(l *list) { page = l.after(p, limit) })
	return page, err
}

// withIndex brings the indexes up to date with the log, and then calls f with the named index while holding the lock.
func (s *Set) withIndex(ctx context.Context, name string, f func(*list)) error {
	at := s.log.Tip().Commit
	for {
		s.mu.Lock()
		done, err := s.extend(at)
		if done {
			f(s.find(name))
		}
		s.mu.Unlock()
		if done || err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
}

// maxBatch is the most log records that are indexed in one batch. It limits how long the lock is held.
const maxBatch = 4096

// extend adds the next batch of log records to the indexes. It reports whether they are now complete up to the given
// commit position, or up to where Hold has paused indexing. The caller must hold s.mu.
func (s *Set) extend(at int64) (done bool, err error) {
	// Rebuild the indexes after a scavenge. Otherwise, reads would keep looking for the removed events.
	if to := s.log.ScavengedTo(); to != s.scavengedTo {
		s.scavengedTo = to
		s.next = store.Position{}
		s.all = list{}
		s.categories = make(map[string]*list)
		s.types = make(map[string]*list)
	}

	at = min(at, s.holds.Limit())
	if (store.Position{Commit: at, Prepare: at}).Before(s.next) {
		return true, nil
	}

	left := maxBatch
	err = s.log.Log(s.next, at, func(r *store.Record) bool {
		// Check the limit ourselves. The store raises it if a scavenge has already covered later records.
		if r.Commit > at {
			return false
		}

		if r.Kind == store.Event && !index.IsLeftOut(r.Stream, r.Type) {
			category, _, _ := strings.Cut(r.Stream, "-")
			s.all.add(r.Position())
			listOf(s.categories, category).add(r.Position())
			listOf(s.types, r.Type).add(r.Position())
		}

		s.next = r.Position().Next()
		left--
		return left > 0
	})
	return left > 0 && err == nil, err
}

// listOf returns the list for key, and creates it if it does not exist yet.
func listOf(lists map[string]*list, key string) *list {
	l := lists[key]
	if l == nil {
		l = &list{}
		lists[strings.Clone(key)] = l
	}
	return l
}

// find returns the list for the named index. The list is empty if the index is unknown or has no events.
func (s *Set) find(name string) *list {
	var l *list
	if category, ok := strings.CutPrefix(name, index.CategoryPrefix); ok {
		l = s.categories[category]
	} else if eventType, ok := strings.CutPrefix(name, index.TypePrefix); ok {
		l = s.types[eventType]
	} else if name == index.All {
		l = &s.all
	}
	if l == nil {
		return &list{}
	}
	return l
}

// maxGap is how many unrelated log records Walk scans before it seeks directly to the next event that it needs.
const maxGap = 8

// Walk reads the event at each position in page and passes it to yield, which must not keep the record. It skips events
// that a scavenge has removed. Set backward if the page is in reverse order.
//
// If yield returns false, Walk stops and returns the remaining positions, starting with the event that yield rejected.
func (s *Set) Walk(page []store.Position, backward bool, yield func(*store.Record) bool) (rest []store.Position, err error) {
	at := s.log.Tip().Commit
	rejected, gap := false, 0
	visit := func(r *store.Record) bool {
		if r.Position() != page[0] {
			gap++
			return gap < maxGap
		}
		if !yield(r) {
			rejected = true
			return false
		}
		page = page[1:]
		gap = 0
		return len(page) > 0
	}

	for len(page) > 0 && !rejected {
		left := len(page)
		gap = 0
		if backward {
			err = s.log.LogBackward(page[0].Next(), at, visit)
		} else {
			err = s.log.Log(page[0], at, visit)
		}
		if err != nil {
			return page, err
		}

		// If the read did not find the event at page[0], a scavenge has removed it. Move on to the next position.
		if len(page) == left && !rejected {
			page = page[1:]
		}
	}
	return page, nil
}
