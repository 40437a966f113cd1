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
	commits linked.List // of int64: the last commit of the log when each hold began, the oldest first
}

// Add holds back what is committed to log from now on, until release is called. Further calls of release do nothing.
func (h *Holds) Add(log Store) (release func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	hold := h.commits.PushBack(log.Tip().Commit)
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.commits.Remove(hold) // it does nothing the second time
	}
}

// Limit returns the last commit that is not held back. The reader has to get the tip of the log first: a hold that
// begins after Limit then holds back nothing up to that tip.
func (h *Holds) Limit() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if oldest := h.commits.Front(); oldest != nil {
		return oldest.Value.(int64)
	}
	return math.MaxInt64
}
