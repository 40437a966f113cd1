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

// shrunk is the smallest event count to which a page has recently shrunk after a lost connection. For shrunkTime, no
// Reader of the client chooses a larger page, because other readers of the same large events would each lose the
// connection again.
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
	eventCost  int64 // the least number of bytes that each requested event reserves since then
}

const (
	// memoryBudget is how many bytes a client may hold in pages that have grown or are read ahead.
	memoryBudget = 32 << 20
	// maxKinds is for how many kinds of reads measurements are kept. One more clears them all.
	maxKinds = 1000

	// A page that counts toward the limit on bytes in flight reserves at least minEventCost bytes for each requested
	// event. Lost connections raise that minimum, up to maxEventCost, for lossTime.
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

// eventCost returns how many bytes to reserve in the window, the limit on bytes in flight, for an event that is
// expected to have eventBytes. It returns 0 over gRPC, which has no window.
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

// recordLoss quadruples the minimum that each requested event reserves in the window, the limit on bytes in flight, up
// to maxEventCost. The server may have closed the connection because too much data was pending. Each page in the window
// reports the loss, but a connection counts once.
func (s *Shared) recordLoss(connection int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if connection != s.lastLoss.connection {
		s.lastLoss = loss{connection, time.Now(), min(4*s.lastLoss.currentCost(), maxEventCost)}
	}
}

// recordShrunk briefly limits the pages that any Reader of the client sizes to count events, the size to which one page
// has shrunk after a lost connection. It ignores a count at which events of maxEventCost bytes would fill the window,
// the limit on bytes in flight, so it matters only for larger events.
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
