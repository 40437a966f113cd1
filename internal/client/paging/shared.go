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

// shrunk holds a temporary cap on the number of events in all automatically sized pages of a client. The server drops
// the connection when its replies get too large. Once one read has run into huge events, the cap keeps other reads from
// breaking the connection again.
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
	// Until this record expires, assume that every event takes at least eventCost bytes. Assuming larger events makes
	// us request fewer at once.
	eventCost int64
}

const (
	// memoryBudget caps the bytes that a client holds in prefetched or enlarged pages. Other pages don't count.
	memoryBudget = 32 << 20
	// maxKinds caps the map that remembers event sizes and timings for groups of similar reads. A full map is cleared.
	maxKinds = 1000

	// We limit the bytes in flight, so we must guess how large events are before we request them. The guess is normally
	// at least minEventCost. A lost connection may mean that we guessed too low, so it raises that floor, up to
	// maxEventCost. The floor drops back after lossTime without another loss.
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

// recordLoss makes the client request fewer events at once after a lost connection. The server disconnects when too
// much data is waiting to be sent, so events may be larger than we thought. Several reads may report the same lost
// connection, and only the first report has an effect.
func (s *Shared) recordLoss(connection int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if connection != s.lastLoss.connection {
		s.lastLoss = loss{connection, time.Now(), min(4*s.lastLoss.currentCost(), maxEventCost)}
	}
}

// recordShrunk is called when a read has lost the connection and cut its page to count events. It may briefly cap other
// reads at that size too, so that they don't break the connection again.
func (s *Shared) recordShrunk(count int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A count this low suggests huge events. For ordinary events, the client's limit on bytes in flight is enough.
	if count < transport.PageWindow/maxEventCost {
		s.shrunk = shrunk{min(count, s.shrunk.limit()), time.Now()}
	}
}

// kindOf returns a cache key that is the same for reads whose events are probably of similar size. Streams such as
// account-1 and account-2 share the key "account". A system stream, such as $ce-account, keeps its full name.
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
