package store

import (
	linked "container/list"
	"math"
	"sync"
)

// Holds keeps a reader of a log from advancing, so that tests can make it lag. The zero value has no holds. Any
// goroutine may call its methods, and they take constant time.
type Holds struct {
	mu      sync.Mutex
	commits linked.List // the commit positions (int64) at which the reader must pause, one per Add; oldest first
}

// Add holds back what is committed to log from now on, until release is called. Further calls of release do nothing.
func (h *Holds) Add(log Store) (release func()) {
	h.mu.Lock()
	defer h.mu.Unlock()

	hold := h.commits.PushBack(log.Tip().Commit)
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.commits.Remove(hold) // removing an element twice is harmless
	}
}

// Limit returns the last commit that is not held back. Get the tip of the log before calling Limit. A hold that is
// added after the call then covers only commits beyond that tip.
func (h *Holds) Limit() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if oldest := h.commits.Front(); oldest != nil {
		return oldest.Value.(int64)
	}
	return math.MaxInt64
}
