// Package held limits the total memory that large HTTP and gRPC requests and replies use.
package held

import (
	"slices"
	"sync"
	"time"
)

// These limits keep slow clients from tying up the server's memory with large requests and replies.
const (
	Limit        = 256 << 20              // total bytes for all large requests and replies
	Block        = 64 << 10               // bytes to transfer within IdleAfter; smaller messages do not count
	IdleAfter    = time.Second            // a client that stalls this long is aborted if others need its memory
	waitTimeout  = 10 * time.Second       // how long a large transfer waits for free memory
	pollInterval = 100 * time.Millisecond // how often a waiting transfer checks for free memory
)

// Memory is a budget for the request bodies and replies that the server holds in memory.
type Memory struct {
	mu        sync.Mutex
	limit     int64
	held      int64
	transfers []*Transfer
}

// New returns a Memory with the given capacity in bytes.
func New(limit int64) *Memory { return &Memory{limit: limit} }

// Transfer is the memory reservation for one request body or reply.
type Transfer struct {
	memory       *Memory
	size         int64
	lastProgress time.Time // when the transfer began, or the client last sent or read a block
	abort        func()    // cuts off a stalled client; set to nil once the whole request body has arrived
}

// Begin reserves size bytes for a transfer, and returns false if there is not enough memory. To free memory, it aborts
// transfers whose clients are idle, longest idle first. A transfer may exceed the limit if it is the only one. The
// abort function must interrupt the new transfer, and is never called after End.
func (m *Memory) Begin(size int64, abort func()) (*Transfer, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	now := time.Now()
	for m.held > 0 && m.held+size > m.limit {
		var idlest *Transfer
		for _, t := range m.transfers {
			isIdle := t.abort != nil && now.Sub(t.lastProgress) >= IdleAfter
			if isIdle && (idlest == nil || t.lastProgress.Before(idlest.lastProgress)) {
				idlest = t
			}
		}
		if idlest == nil {
			return nil, false
		}

		idlest.abort()
		m.remove(idlest)
	}

	t := &Transfer{memory: m, size: size, lastProgress: now, abort: abort}
	m.held += size
	m.transfers = append(m.transfers, t)
	return t, true
}

// remove frees the memory that t reserved, unless it was already freed. The caller must hold m.mu.
func (m *Memory) remove(t *Transfer) {
	if i := slices.Index(m.transfers, t); i >= 0 {
		m.transfers = slices.Delete(m.transfers, i, i+1)
		m.held -= t.size
	}
}

// Advance records that the client has sent or read another block, which resets its idle time.
func (t *Transfer) Advance() {
	t.memory.mu.Lock()
	defer t.memory.mu.Unlock()
	t.lastProgress = time.Now()
}

// Received marks a request body as complete, so that it can no longer be aborted. Its memory stays reserved until End.
func (t *Transfer) Received() {
	t.memory.mu.Lock()
	defer t.memory.mu.Unlock()
	t.abort = nil
}

// End releases the reserved memory. It does nothing if t is nil.
func (t *Transfer) End() {
	if t != nil {
		t.memory.mu.Lock()
		defer t.memory.mu.Unlock()
		t.memory.remove(t)
	}
}

// BeginWithin reserves memory for a transfer, and waits if there is not enough. It returns false after 10 seconds, or
// when the given channel is closed, for example because the client has disconnected.
func (m *Memory) BeginWithin(disconnected <-chan struct{}, size int64, abort func()) (*Transfer, bool) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	for start := time.Now(); time.Since(start) < waitTimeout; {
		if t, ok := m.Begin(size, abort); ok {
			return t, true
		}
		select {
		case <-tick.C:
		case <-disconnected:
			return nil, false
		}
	}
	return nil, false
}
