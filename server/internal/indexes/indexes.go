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

	"github.com/goeventstore/eventstore/server/internal/store"
)

// Prefix begins the name of each index, also of one that does not exist.
const Prefix = "$idx-"

const (
	allName        = Prefix + "all"
	categoryPrefix = Prefix + "ce-"
	typePrefix     = Prefix + "et-"
)

// Exists reports whether there is an index with this name. That of a category or a type exists without events too.
func Exists(name string) bool {
	return name == allName || strings.HasPrefix(name, categoryPrefix) || strings.HasPrefix(name, typePrefix)
}

// Set is the indexes of one log. Any goroutine may call its methods.
type Set struct {
	// SkipsLike260 turns on the bug of KurrentDB 25.1.0 to 26.0.3: a forward lookup takes up to its limit from the file, and
	// then up to its limit from memory, even if the file has more. Set it before the first call.
	SkipsLike260 bool

	log       store.Store // may lend its records
	startedAt int64       // the last commit when the server started
	holds     store.Holds

	mu          sync.Mutex
	next        store.Position // the records before it are examined
	scavengedTo int64          // of the log, when the lists were begun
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

// Hold keeps the events that are committed from now on out of the indexes, until release is called. Further calls of
// release do nothing.
func (s *Set) Hold() (release func()) { return s.holds.Add(s.log) }

// Last returns the commit position of the last event in any index, -1 if there is none.
func (s *Set) Last(ctx context.Context) (commit int64, err error) {
	commit = -1
	err = s.look(ctx, allName, func(l *list) {
		if n := len(l.positions); n > 0 {
			commit = l.positions[n-1].Commit
		}
	})
	return commit, err
}

// Page returns up to limit positions of an index, from a prepare position on in either direction. The start is
// included. Like a real server, it takes the first ones in the order of the log, and sorts them by prepare position.
// The two orders differ only for events of transactions. With SkipsLike260, a forward page can be up to twice as long.
func (s *Set) Page(ctx context.Context, name string, prepare int64, backward bool, limit int) (page []store.Position, err error) {
	err = s.look(ctx, name, func(l *list) {
		if backward {
			page = l.backward(prepare, limit)
		} else {
			page = s.skip(l, l.forward(prepare, limit), limit)
		}
	})
	return page, err
}

// fileBatch is how many entries a real server collects in memory before it moves them to the file of its indexes. It also
// moves them when it stops.
const fileBatch = 50_000

// skip returns what the server makes of a complete forward page of l. The caller has the lock.
func (s *Set) skip(l *list, page []store.Position, limit int) []store.Position {
	if !s.SkipsLike260 || len(page) < limit {
		return page
	}
	added := s.all.from(func(p store.Position) bool { return p.Commit > s.startedAt })
	inMemory := added[len(added)/fileBatch*fileBatch:]
	if len(inMemory) == 0 || page[limit-1].Prepare >= inMemory[0].Prepare {
		return page
	}
	return append(page, l.forward(inMemory[0].Prepare, limit)...)
}

// After returns up to limit positions of an index that follow a position, in the order of the log.
func (s *Set) After(ctx context.Context, name string, p store.Position, limit int) (page []store.Position, err error) {
	err = s.look(ctx, name, func(l *list) { page = l.after(p, limit) })
	return page, err
}

// look brings the indexes up to date, and calls f with one of them while it has the lock.
func (s *Set) look(ctx context.Context, name string, f func(*list)) error {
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

// maxStep bounds the records that extend examines, and so the time for which it has the lock.
const maxStep = 4096

// extend adds the next events to the indexes, and reports whether they have all events up to a commit that are not held
// back. After a scavenge it begins anew, so that reads do not look for removed events again and again.
func (s *Set) extend(at int64) (done bool, err error) {
	if to := s.log.ScavengedTo(); to != s.scavengedTo {
		s.scavengedTo, s.next, s.all = to, store.Position{}, list{}
		s.categories, s.types = make(map[string]*list), make(map[string]*list)
	}
	at = min(at, s.holds.Limit())
	if (store.Position{Commit: at, Prepare: at}).Before(s.next) {
		return true, nil
	}
	left := maxStep
	err = s.log.Log(s.next, at, func(r *store.Record) bool {
		if r.Commit > at { // the store shows at least what a scavenge has examined
			return false
		}
		if r.Kind == store.Event && !strings.HasPrefix(r.Stream, "$") && !strings.HasPrefix(r.Type, "$") {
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

// listOf returns the list with a key, and creates it if necessary.
func listOf(lists map[string]*list, key string) *list {
	l := lists[key]
	if l == nil {
		l = &list{}
		lists[strings.Clone(key)] = l
	}
	return l
}

// find returns the list of an index.
func (s *Set) find(name string) *list {
	var l *list
	if category, ok := strings.CutPrefix(name, categoryPrefix); ok {
		l = s.categories[category]
	} else if eventType, ok := strings.CutPrefix(name, typePrefix); ok {
		l = s.types[eventType]
	} else if name == allName {
		l = &s.all
	}
	if l == nil {
		return &list{}
	}
	return l
}

// maxGap is how many other records Walk passes before it seeks the next event instead.
const maxGap = 8

// Walk calls yield for the events at the positions of a page until it returns false, and returns the positions that are
// left, with that of the refused event. It skips events that a scavenge has removed. yield must not keep the record.
// backward is the direction of the page.
func (s *Set) Walk(page []store.Position, backward bool, yield func(*store.Record) bool) (rest []store.Position, err error) {
	at := s.log.Tip().Commit
	refused, gap := false, 0
	visit := func(r *store.Record) bool {
		if r.Position() != page[0] {
			gap++
			return gap < maxGap
		}
		if refused = !yield(r); refused {
			return false
		}
		page, gap = page[1:], 0
		return len(page) > 0
	}
	for len(page) > 0 && !refused && err == nil {
		left := len(page)
		if gap = 0; backward {
			err = s.log.LogBackward(page[0].Next(), at, visit)
		} else {
			err = s.log.Log(page[0], at, visit)
		}
		if len(page) == left && !refused && err == nil {
			page = page[1:]
		}
	}
	return page, err
}
