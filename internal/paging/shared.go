package paging

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/transport"
)

// Shared is what the readers of one client share.
type Shared struct {
	t       *transport.Transport
	cursors atomic.Int64 // the last id of a cursor
	extra   atomic.Int64 // the bytes that readers have taken from the budget

	mu     sync.Mutex
	events map[string]*typical // for each category
}

// typical describes an event of the last page that was read in a category.
type typical struct {
	bytes   int64
	arrival time.Duration
}

const (
	// budget is how many bytes all readers together may have in pages that have grown or are read ahead.
	budget = 32 << 20
	// maxCategories is how many sizes are remembered before the map begins again.
	maxCategories = 1000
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

// recall returns what is typical of streams like this one. It is zero if that is not known.
func (s *Shared) recall(stream string) (t typical) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.events[categoryOf(stream)]; known != nil {
		t = *known
	}
	return t
}

func (s *Shared) remember(stream string, t typical) {
	category := categoryOf(stream)
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.events[category]
	if known == nil {
		if s.events == nil || len(s.events) >= maxCategories {
			s.events = make(map[string]*typical)
		}
		known = new(typical)
		s.events[strings.Clone(category)] = known
	}
	*known = t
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
