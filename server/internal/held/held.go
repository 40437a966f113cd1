// Package held limits the total memory that large HTTP and gRPC requests and replies use.
package held

import (
	"slices"
	"sync"
	"time"
)

// Limits of the memory that clients make the server hold while it waits for them.
const (
	Limit        = 256 << 20              // all large bodies and replies together
	Block        = 64 << 10               // what a client has to send or read within IdleAfter; smaller bodies and replies do not count
	IdleAfter    = time.Second            // a slower client loses its connection if others need the memory
	roomDeadline = 10 * time.Second       // how long a request with a large body waits for memory
	roomInterval = 100 * time.Millisecond // how often it looks
)

// Memory counts the bodies that the server receives and the replies that it sends.
type Memory struct {
	mu        sync.Mutex
	limit     int64
	held      int64
	transfers []*Transfer
}

// New returns a Memory with the given capacity in bytes.
func New(limit int64) *Memory { return &Memory{limit: limit} }

// Transfer is a body or a reply.
type Transfer struct {
	memory   *Memory
	size     int64
	progress time.Time
	cut      func() // ends the transfer; nil if it does not wait for the client
}

// Begin reserves memory for a transfer if enough is available. To free some, it aborts transfers whose clients are
// idle, longest idle first. A transfer may have any size if it is the only one. cut is not called after the transfer
// has ended.
func (m *Memory) Begin(size int64, cut func()) (*Transfer, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	for m.held > 0 && m.held+size > m.limit {
		var idlest *Transfer
		for _, t := range m.transfers {
			if t.cut != nil && now.Sub(t.progress) >= IdleAfter && (idlest == nil || t.progress.Before(idlest.progress)) {
				idlest = t
			}
		}
		if idlest == nil {
			return nil, false
		}
		idlest.cut()
		m.remove(idlest)
	}
	t := &Transfer{memory: m, size: size, progress: now, cut: cut}
	m.held += size
	m.transfers = append(m.transfers, t)
	return t, true
}

// remove is called with the lock.
func (m *Memory) remove(t *Transfer) {
	if i := slices.Index(m.transfers, t); i >= 0 {
		m.transfers = slices.Delete(m.transfers, i, i+1)
		m.held -= t.size
	}
}

// Advance says that the client has sent or read a block.
func (t *Transfer) Advance() {
	t.memory.mu.Lock()
	defer t.memory.mu.Unlock()
	t.progress = time.Now()
}

// Received says that the body is complete. Its memory still counts.
func (t *Transfer) Received() {
	t.memory.mu.Lock()
	defer t.memory.mu.Unlock()
	t.cut = nil
}

// End releases the memory. t may be nil.
func (t *Transfer) End() {
	if t != nil {
		t.memory.mu.Lock()
		defer t.memory.mu.Unlock()
		t.memory.remove(t)
	}
}

// BeginWithin is like Begin, but waits for memory until the request's client disconnects.
func (m *Memory) BeginWithin(gone <-chan struct{}, size int64, cut func()) (*Transfer, bool) {
	tick := time.NewTicker(roomInterval)
	defer tick.Stop()
	for begun := time.Now(); time.Since(begun) < roomDeadline; {
		if t, ok := m.Begin(size, cut); ok {
			return t, true
		}
		select {
		case <-tick.C:
		case <-gone:
			return nil, false
		}
	}
	return nil, false
}
