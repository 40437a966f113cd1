package paging

import (
	"cmp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/client/transport"
)

// Shared is what the readers of one client share.
type Shared struct {
	t       *transport.Transport
	cursors atomic.Int64 // the last id of a cursor
	extra   atomic.Int64 // the bytes that readers have taken from the budget

	mu    sync.Mutex
	kinds map[kind]*experience
}

// kind has what reads with similar pages have in common.
type kind struct {
	category, filter string
	pageSize         int32 // that the caller of a catch-up has chosen
}

func kindOf(q *Query) kind {
	k := kind{category: categoryOf(q.Stream), filter: q.Filter}
	if q.Use == CatchUp {
		k.pageSize = q.PageSize
	}
	return k
}

// experience is what the last read of a kind has learned.
type experience struct {
	eventBytes int64
	arrival    time.Duration // for each event

	// A caller may begin a new read whenever the connection is lost. For some time after a page was too large, a catch-up
	// therefore begins with the smallest count that was necessary.
	limit     int32
	limitedAt time.Time
}

const (
	// budget is how many bytes all readers together may have in pages that have grown or are read ahead.
	budget = 32 << 20
	// limitTime is how long experience.limit applies.
	limitTime = time.Minute
	// maxKinds is how many kinds are remembered before the map begins again.
	maxKinds = 1000
)

// NewShared returns the state for the readers of a transport.
func NewShared(t *transport.Transport) *Shared { return &Shared{t: t} }

// take takes n bytes from the budget, if it has them.
func (s *Shared) take(n int64) bool {
	for used := s.extra.Load(); used+n <= budget; used = s.extra.Load() {
		if s.extra.CompareAndSwap(used, used+n) {
			return true
		}
	}
	return false
}

func (s *Shared) giveBack(n int64) { s.extra.Add(-n) }

// recall returns what is known about reads like this one, or zero.
func (s *Shared) recall(q *Query) (e experience) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.kinds[kindOf(q)]; known != nil {
		e = *known
	}
	return e
}

// learn changes what is known about reads like this one.
func (s *Shared) learn(q *Query, change func(*experience)) {
	k := kindOf(q)
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.kinds[k]
	if known == nil {
		if s.kinds == nil || len(s.kinds) >= maxKinds {
			s.kinds = make(map[kind]*experience)
		}
		known, k.category = new(experience), strings.Clone(k.category)
		s.kinds[k] = known
	}
	change(known)
}

// currentLimit returns the limit for the first page of a catch-up, or 0.
func (e *experience) currentLimit() int32 {
	if e.limit == 0 || time.Since(e.limitedAt) > limitTime {
		return 0
	}
	return e.limit
}

func (e *experience) lowerLimit(count int32) {
	e.limit, e.limitedAt = min(count, cmp.Or(e.currentLimit(), count)), time.Now()
}

// categoryOf returns what streams with similar events have in common: the name up to the first dash. Each stream of the
// server, such as $ce-account, is a category of its own.
func categoryOf(stream string) string {
	if strings.HasPrefix(stream, "$") {
		return stream
	}
	category, _, _ := strings.Cut(stream, "-")
	return category
}
