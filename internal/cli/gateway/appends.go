package gateway

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/messages"
)

const (
	// A session reads no further append while it has maxPending appends, or maxPendingBytes.
	maxPending      = 256
	maxPendingBytes = 2 << 20
	// Of the appends with more than largeAppend bytes, all sessions together have at most maxLargeAppends.
	largeAppend     = 1 << 20
	maxLargeAppends = 8
	// appendTime is how long a client may take to send an append.
	appendTime = 30 * time.Second
)

// appends has the appends of a session from their first byte until their reply is sent. The bridge knows each by a
// correlation id of the gateway, because a client may use one id for several requests.
//
// A delete counts as an append. It is the only one while it waits for its reply, because gRPC keeps no order between it
// and the others.
type appends struct {
	large    chan struct{} // Gateway.large
	lastID   messages.ID   // only for add: 8 random bytes and a counter
	deleting bool          // only for add: the last one was a delete
	// Each has room for one value, which tells add or waitForAll to look again.
	room, fewer chan struct{}

	mu      sync.Mutex // guards the fields below
	pending map[messages.ID]pendingAppend
	bytes   int
}

type pendingAppend struct {
	clientID messages.ID
	size     int
	begun    time.Time
}

func newAppends(large chan struct{}) *appends {
	return &appends{
		large: large, lastID: messages.ID(uuid.New()), room: make(chan struct{}, 1), fewer: make(chan struct{}, 1),
		pending: make(map[messages.ID]pendingAppend),
	}
}

// add waits until there is room for an append, and returns its id for the bridge.
func (a *appends) add(ctx context.Context, clientID messages.ID, size int, isDelete bool) (messages.ID, error) {
	limit := maxPending
	if isDelete || a.deleting {
		limit = 1
	}
	a.deleting = isDelete
	for count, bytes := a.size(); count >= limit || bytes >= maxPendingBytes; count, bytes = a.size() {
		select {
		case <-a.room:
		case <-ctx.Done():
			return messages.ID{}, ctx.Err()
		}
	}
	if size > largeAppend {
		select {
		case a.large <- struct{}{}:
		case <-ctx.Done():
			return messages.ID{}, ctx.Err()
		}
	}
	binary.BigEndian.PutUint64(a.lastID[8:], binary.BigEndian.Uint64(a.lastID[8:])+1)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pending[a.lastID] = pendingAppend{clientID, size, time.Now()}
	a.bytes += size
	return a.lastID, nil
}

func (a *appends) size() (count, bytes int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.pending), a.bytes
}

// clientID returns the id that the client has given an append. It returns false for other requests.
func (a *appends) clientID(id messages.ID) (messages.ID, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p, ok := a.pending[id]
	return p.clientID, ok
}

// release ends an append. It ignores the ids of other requests.
func (a *appends) release(id messages.ID) {
	a.mu.Lock()
	p := a.pending[id]
	delete(a.pending, id)
	a.bytes -= p.size
	a.mu.Unlock()
	if p.size > largeAppend {
		<-a.large
	}
	for _, waiter := range []chan struct{}{a.room, a.fewer} {
		select {
		case waiter <- struct{}{}:
		default:
		}
	}
}

// releaseAll ends the appends that are left when the bridge has ended.
func (a *appends) releaseAll() {
	for id := range a.pending { // nobody else changes it any more
		a.release(id)
	}
}

// waitForAll waits until no append is left, or done is closed.
func (a *appends) waitForAll(done <-chan struct{}) {
	for count, _ := a.size(); count > 0; count, _ = a.size() {
		select {
		case <-a.fewer:
		case <-done:
			return
		}
	}
}

func (a *appends) hasOlder(age time.Duration) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, p := range a.pending {
		if time.Since(p.begun) > age {
			return true
		}
	}
	return false
}
