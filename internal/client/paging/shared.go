package paging

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/client/transport"
)

// Shared is what the readers of one client share.
type Shared struct {
	t       *transport.Transport
	cursors atomic.Int64 // the last ID that was given to a gRPC cursor
	memory  atomic.Int64 // the bytes that readers have taken from the memory budget

	mu       sync.Mutex
	kinds    map[kind]*pageStats // the measurements of the last page of each kind of read
	lastLoss loss
	shrunk   shrunk
}

// shrunk holds a temporary cap on the events per page, for all reads whose caller did not choose a page size. We set it
// when a reply was so large that the server dropped the connection, so that other reads do not cause the same.
type shrunk struct {
	count int64
	at    time.Time
}

func (s *shrunk) limit() int64 {
	if s.count == 0 || time.Since(s.at) > shrunkTime {
		return MaxCount
	}
	return s.count
}

// kind groups reads that are likely to have similar pages: those with the same stream category and filter.
type kind struct{ category, filter string }

// pageStats holds the measurements of a page, including its total size. They predict the next page of a similar read.
type pageStats struct {
	sample
	bytes int64
}

// loss records a connection that was lost while pages were in flight, possibly because they were too large.
type loss struct {
	connection int64
	at         time.Time
	eventCost  int64 // is the fewest bytes that we assume per event, until lossTime has passed
}

const (
	memoryBudget = 32 << 20 // limits the bytes that one client spends on prefetching and on enlarged pages
	maxKinds     = 1000     // caps the entries of Shared.kinds, which is cleared when it is full

	// To limit the bytes in flight, we must guess the size of events before we request them. We assume at least
	// minEventCost bytes each. A lost connection may mean that the replies were larger, so each loss raises this
	// minimum, up to maxEventCost. After lossTime without a loss, we go back to minEventCost.
	minEventCost = 4 << 10
	maxEventCost = 256 << 10
	lossTime     = 10 * time.Minute
	shrunkTime   = 5 * time.Second
)

// NewShared returns the state for the readers of a transport.
func NewShared(t *transport.Transport) *Shared { return &Shared{t: t} }

func (s *Shared) takeMemory(n int64) bool {
	for used := s.memory.Load(); used+n <= memoryBudget; used = s.memory.Load() {
		if s.memory.CompareAndSwap(used, used+n) {
			return true
		}
	}
	return false
}

// eventCost returns how many bytes a request must reserve per event under the limit on bytes in flight. eventBytes is
// the expected size of an event. The result is 0 over gRPC, which has no such limit.
func (s *Shared) eventCost(eventBytes int64) int64 {
	if s.t.Protocol().Cursors {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(eventBytes, s.lastLoss.currentCost(), transport.PageWindow/s.shrunk.limit())
}

func (l *loss) currentCost() int64 {
	if l.eventCost == 0 || time.Since(l.at) > lossTime {
		return minEventCost
	}
	return l.eventCost
}

// recordLoss handles a lost connection. A server disconnects when its replies are too large, so we assume larger events
// for a while and request fewer. Several reads may report the same connection, but it counts only once.
func (s *Shared) recordLoss(connection int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if connection != s.lastLoss.connection {
		s.lastLoss = loss{connection, time.Now(), min(4*s.lastLoss.currentCost(), maxEventCost)}
	}
}

// recordShrunk is called when a read shrinks its page after a disconnect. It may briefly cap other reads' pages too.
func (s *Shared) recordShrunk(count int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A page this small suggests that its events are huge. For other events, the limit on bytes in flight is enough.
	if count < transport.PageWindow/maxEventCost {
		s.shrunk = shrunk{min(count, s.shrunk.limit()), time.Now()}
	}
}

// kindOf returns the kind of a read. The streams account-1 and account-2 share the category "account", but a system
// stream, such as $ce-account, keeps its full name.
func kindOf(q *Query) kind {
	if strings.HasPrefix(q.Stream, "$") {
		return kind{q.Stream, q.Filter}
	}
	category, _, _ := strings.Cut(q.Stream, "-")
	return kind{category, q.Filter}
}

func (s *Shared) lookUpStats(q *Query) pageStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.kinds[kindOf(q)]; known != nil {
		return *known
	}
	return pageStats{}
}

func (s *Shared) recordStats(q *Query, e pageStats) {
	k := kindOf(q)
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.kinds[k]
	if known == nil {
		if s.kinds == nil || len(s.kinds) >= maxKinds {
			s.kinds = make(map[kind]*pageStats)
		}
		known = new(pageStats)
		k.category = strings.Clone(k.category)
		s.kinds[k] = known
	}
	*known = e
}
