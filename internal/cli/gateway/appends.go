package gateway

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/messages"
)

const (
	// These limit each connection's unanswered appends, by count and by bytes. At either limit, the next append waits.
	maxPending      = 256
	maxPendingBytes = 2 << 20
	// To bound memory, all connections together may have only maxLargeAppends appends of over largeAppend bytes.
	largeAppend     = 1 << 20
	maxLargeAppends = 8
	// appendTimeout is how long a client may take to send an append.
	appendTimeout = 30 * time.Second
)

// appends tracks one client's pending appends, from when there is capacity for them until their reply is sent. It gives
// each append a new correlation ID, because a client may use the same ID for several requests. Deletes are tracked like
// appends.
type appends struct {
	large    chan struct{} // the semaphore for large appends, shared by all connections
	lastID   messages.ID   // the last ID that add generated: 8 random bytes and a counter
	deleting bool          // whether the previous call of add was for a delete
	// These channels wake add and waitForAll when an append completes. Each buffers one signal, so no wakeup is lost.
	wakeAdd, wakeWaitForAll chan struct{}

	mu      sync.Mutex // guards the fields below
	pending map[messages.ID]pendingAppend
	bytes   int
}

type pendingAppend struct {
	clientID  messages.ID
	size      int
	startedAt time.Time
}

func newAppends(large chan struct{}) *appends {
	return &appends{
		large:          large,
		lastID:         messages.ID(uuid.New()),
		wakeAdd:        make(chan struct{}, 1),
		wakeWaitForAll: make(chan struct{}, 1),
		pending:        make(map[messages.ID]pendingAppend),
	}
}

// add registers an append as pending, and returns the correlation ID to forward it with. It blocks while too many
// appends are pending. It must not be called concurrently.
func (a *appends) add(ctx context.Context, clientID messages.ID, size int, isDelete bool) (messages.ID, error) {
	// A delete must run alone, because gRPC does not keep it in order with the appends before and after it.
	limit := maxPending
	if isDelete || a.deleting {
		limit = 1
	}
	a.deleting = isDelete

	for count, bytes := a.size(); count >= limit || bytes >= maxPendingBytes; count, bytes = a.size() {
		select {
		case <-a.wakeAdd:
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

// clientID maps the gateway's correlation ID for a pending append back to the ID that the client sent. It returns false
// if id does not belong to a pending append.
func (a *appends) clientID(id messages.ID) (messages.ID, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p, ok := a.pending[id]
	return p.clientID, ok
}

// release forgets a pending append, which frees capacity for the next append. It ignores an unknown id.
func (a *appends) release(id messages.ID) {
	a.mu.Lock()
	p := a.pending[id]
	delete(a.pending, id)
	a.bytes -= p.size
	a.mu.Unlock()

	if p.size > largeAppend {
		<-a.large
	}
	wake.Up(a.wakeAdd)
	wake.Up(a.wakeWaitForAll)
}

// releaseAll stops counting unanswered appends against the limits. Call it only after the bridge has stopped.
func (a *appends) releaseAll() {
	for id := range a.pending { // no lock is needed, because no other goroutine changes the map by now
		a.release(id)
	}
}

// waitForAll blocks until no append is pending, or until done is closed.
func (a *appends) waitForAll(done <-chan struct{}) {
	for count, _ := a.size(); count > 0; count, _ = a.size() {
		select {
		case <-a.wakeWaitForAll:
		case <-done:
			return
		}
	}
}

func (a *appends) hasOlderThan(age time.Duration) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, p := range a.pending {
		if time.Since(p.startedAt) > age {
			return true
		}
	}
	return false
}
