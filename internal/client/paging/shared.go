package paging

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/client/admission"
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

// shrunk is a temporary limit on the events per page, set after an oversized reply made the server disconnect. It
// applies to the client's other reads too, so that they do not cause another disconnect.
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
	// eventCost is the least size in bytes that we assume per event after the loss, so that we request fewer events.
	eventCost int64
}

const (
	memoryBudget = 32 << 20 // bytes that one client may use for prefetched pages and larger-than-usual pages
	maxKinds     = 1000     // caps the entries of Shared.kinds, which is cleared when it is full

	// minEventCost is the least size in bytes that we assume for an event when we decide how many to request. Servers
	// disconnect if replies are too large, so each disconnect raises our assumption, up to maxEventCost. It drops back
	// after lossTime without a disconnect.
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

// eventCost returns a cautious estimate of an event's size in bytes, at least eventBytes. We use it to limit how much
// data we request at once over TCP. gRPC needs no such limit, so there it returns 0.
func (s *Shared) eventCost(eventBytes int64) int64 {
	if s.t.Protocol().Cursors {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(eventBytes, s.lastLoss.currentCost(), admission.PageWindow/s.shrunk.limit())
}

func (l *loss) currentCost() int64 {
	if l.eventCost == 0 || time.Since(l.at) > lossTime {
		return minEventCost
	}
	return l.eventCost
}

// recordLoss makes all reads request fewer events for a while, because large replies may have caused a disconnect. It
// does so by raising the assumed size of an event, once per lost connection.
func (s *Shared) recordLoss(connection int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if connection != s.lastLoss.connection {
		s.lastLoss = loss{connection, time.Now(), min(4*s.lastLoss.currentCost(), maxEventCost)}
	}
}

// recordShrunk records that a disconnect made one read cut its page to count events. Other reads may then do so too.
func (s *Shared) recordShrunk(count int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Limit the other reads only if count is tiny, which suggests huge events. Smaller events need no extra limit,
	// because we already cap the bytes that we request at once.
	if count < admission.PageWindow/maxEventCost {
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
