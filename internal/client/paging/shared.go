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

// A shrunk is a temporary, client-wide cap on the page sizes that Readers choose. It is set when a lost connection
// forces one read down to very few events per page. Without it, every other read of the same large events would break
// the connection again.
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
	// eventCost is the smallest size in bytes that we assume for an event until this record expires. The larger it is,
	// the fewer events fit under the client's limit on bytes in flight.
	eventCost int64
}

const (
	// memoryBudget caps the bytes that a client holds in prefetched or enlarged pages. Other pages don't count.
	memoryBudget = 32 << 20
	// maxKinds caps the cache of page measurements, keyed by stream category and filter. On overflow it is cleared.
	maxKinds = 1000

	// To limit the bytes in flight, we must guess event sizes in advance. We never guess less than minEventCost. The
	// server drops a connection when too much data piles up, so losing one with pages in flight raises that minimum,
	// up to maxEventCost. It returns to normal once lossTime has passed without another loss.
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

// recordLoss makes the client request fewer events at once after a lost connection. The server closes a connection when
// too much data is waiting to be sent, so we may have underestimated the events. We quadruple their assumed minimum
// size, up to a cap. Every page in flight reports the same loss, so a connection counts only once.
func (s *Shared) recordLoss(connection int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if connection != s.lastLoss.connection {
		s.lastLoss = loss{connection, time.Now(), min(4*s.lastLoss.currentCost(), maxEventCost)}
	}
}

// recordShrunk is called when a read retries with a smaller page, because a large reply may have broken the connection.
// The argument is the new page size. If it is tiny, the events are probably huge, and other reads could break the
// connection again. So for a short time, no Reader of this client may choose a larger page. Ordinary events need no
// such cap, because the limit on bytes in flight is enough.
func (s *Shared) recordShrunk(count int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if count < transport.PageWindow/maxEventCost {
		s.shrunk = shrunk{min(count, s.shrunk.limit()), time.Now()}
	}
}

// kindOf returns the key under which a read's page measurements are cached. Streams such as account-1 and account-2 are
// grouped by the part before the first dash. A system stream, such as $ce-account, keeps its full name.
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
