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
	cursors atomic.Int64 // the last id of a cursor
	memory  atomic.Int64 // the bytes that readers have taken from the memory budget

	mu       sync.Mutex
	kinds    map[kind]*experience
	lastLoss loss
	shrunk   shrunk
}

// shrunk is the smallest size to which losses have made a page shrink, in the last shrunkTime. Until then no page is larger,
// because other readers of the same large events would each lose the connection again.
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

// kind has what reads with similar pages have in common.
type kind struct{ category, filter string }

// experience is the last page of a kind.
type experience struct {
	sample
	bytes int64
}

// loss is a connection that has ended while pages were in the window.
type loss struct {
	connection int64
	at         time.Time
	eventCost  int64 // the least that an event counts in the window since then
}

const (
	memoryBudget = 32 << 20
	// maxKinds is how many kinds are remembered before the map begins again.
	maxKinds = 1000

	// An event counts in the window with at least minEventCost. Losses raise that, up to maxEventCost, for lossTime.
	minEventCost = 4 << 10
	maxEventCost = 256 << 10
	lossTime     = 10 * time.Minute
	shrunkTime   = 5 * time.Second
)

// NewShared returns the state for the readers of a transport.
func NewShared(t *transport.Transport) *Shared { return &Shared{t: t} }

// takeMemory takes n bytes from the budget, if it has them.
func (s *Shared) takeMemory(n int64) bool {
	for used := s.memory.Load(); used+n <= memoryBudget; used = s.memory.Load() {
		if s.memory.CompareAndSwap(used, used+n) {
			return true
		}
	}
	return false
}

// eventCost returns with how many bytes an event of this size counts in the window. Over gRPC there is no window.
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

// noteLoss is called for each page in the window when its connection ends. The server may have closed it because of them.
func (s *Shared) noteLoss(connection int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if connection != s.lastLoss.connection {
		s.lastLoss = loss{connection, time.Now(), min(4*s.lastLoss.currentCost(), maxEventCost)}
	}
}

// noteShrunk is called with the new size of a page after a loss. It matters only for events that exceed maxEventCost.
func (s *Shared) noteShrunk(count int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if count < transport.PageWindow/maxEventCost {
		s.shrunk = shrunk{min(count, s.shrunk.limit()), time.Now()}
	}
}

// kindOf takes the name up to the first dash for the category. Each stream of the server, such as $ce-account, is one of its own.
func kindOf(q *Query) kind {
	if strings.HasPrefix(q.Stream, "$") {
		return kind{q.Stream, q.Filter}
	}
	category, _, _ := strings.Cut(q.Stream, "-")
	return kind{category, q.Filter}
}

// recall returns the last page of a read like this one, or zero.
func (s *Shared) recall(q *Query) experience {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.kinds[kindOf(q)]; known != nil {
		return *known
	}
	return experience{}
}

func (s *Shared) learn(q *Query, e experience) {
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
	*known = e
}
