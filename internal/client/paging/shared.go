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

// shrunk records the smallest event count that a page was recently reduced to after a lost connection. For shrunkTime,
// all Readers of the client stay within that count when they choose a page size. Otherwise each reader of the same
// large events would lose the connection again.
type shrunk struct {
	count int64
	at    time.Time
}

// limit returns the most events that a page may have now.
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
	// eventCost is the minimum size in bytes that we assume per event, for lossTime after the connection was lost.
	// Assuming larger events lets fewer of them fit under the client's limit on bytes in flight.
	eventCost int64
}

const (
	// memoryBudget is how many bytes a client may hold in prefetched pages and in pages above the default size.
	memoryBudget = 32 << 20
	// maxKinds is how many kinds of reads we keep page measurements for. Adding one more clears the whole map.
	maxKinds = 1000

	// For the limit on bytes in flight, each requested event counts as at least minEventCost bytes. Losing a connection
	// with pages in flight raises that minimum, up to maxEventCost. The raised minimum expires after lossTime.
	minEventCost = 4 << 10
	maxEventCost = 256 << 10
	lossTime     = 10 * time.Minute
	shrunkTime   = 5 * time.Second
)

// NewShared returns the state for the readers of a transport.
func NewShared(t *transport.Transport) *Shared { return &Shared{t: t} }

// takeMemory reserves n bytes of the memory budget, and reports false if fewer are left.
func (s *Shared) takeMemory(n int64) bool {
	for used := s.memory.Load(); used+n <= memoryBudget; used = s.memory.Load() {
		if s.memory.CompareAndSwap(used, used+n) {
			return true
		}
	}
	return false
}

// eventCost returns how many bytes one event counts toward the limit on bytes in flight, given its expected size. It
// returns 0 over gRPC, which has no such limit.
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

// recordLoss reduces the data in flight after a lost connection, because the server may have closed it when too much
// data was pending. The client limits its bytes in flight by assuming a minimum size per requested event. recordLoss
// quadruples that size, up to maxEventCost, so that fewer events are requested at once. Every page in flight reports
// the same lost connection, so we count each connection only once.
func (s *Shared) recordLoss(connection int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if connection != s.lastLoss.connection {
		s.lastLoss = loss{connection, time.Now(), min(4*s.lastLoss.currentCost(), maxEventCost)}
	}
}

// recordShrunk records that a page was reduced to count events after a lost connection. For shrunkTime, no Reader of
// the client then chooses a larger page.
//
// Only a very small count is recorded, because it suggests huge events, above maxEventCost bytes each. With smaller
// events, the limit on bytes in flight (transport.PageWindow) already keeps pages small enough.
func (s *Shared) recordShrunk(count int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if count < transport.PageWindow/maxEventCost {
		s.shrunk = shrunk{min(count, s.shrunk.limit()), time.Now()}
	}
}

// kindOf returns the key under which the measurements of a read are kept. The category is the stream name up to the
// first dash. Each system stream, such as $ce-account, is a category of its own.
func kindOf(q *Query) kind {
	if strings.HasPrefix(q.Stream, "$") {
		return kind{q.Stream, q.Filter}
	}
	category, _, _ := strings.Cut(q.Stream, "-")
	return kind{category, q.Filter}
}

// lookUpStats returns the measurements of the last page that was read with the same category and filter as q, or zero.
func (s *Shared) lookUpStats(q *Query) pageStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.kinds[kindOf(q)]; known != nil {
		return *known
	}
	return pageStats{}
}

// recordStats stores the measurements of a page for later reads with the same category and filter as q.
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
