package bridge

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/wake"
)

// queue is the request body of a bidirectional gRPC call. We add encoded requests, and net/http reads them.
//
// An empty queue blocks rather than returning io.EOF, until its end method is called. An early EOF would lose replies:
// the server would store the outstanding appends without answering them.
type queue struct {
	more chan struct{} // capacity 1; wakes Read when there may be something new

	sending []byte // the requests that Read is handing to net/http; only Read uses it
	sent    int    // Read has already returned sending[:sent]

	mu      sync.Mutex // guards the fields below
	added   []byte
	closed  bool
	ended   bool          // no more requests will be added
	readAt  time.Time     // when net/http last took bytes from the queue; used to detect a stalled call
	busy    bool          // some requests are not written to the connection yet
	idleAt  time.Time     // when busy became false
	changed chan struct{} // if not nil, closed to wake the goroutines that wait for the queue to drain
}

func newQueue() *queue { return &queue{more: make(chan struct{}, 1)} }

// add calls encode to append requests, and returns how many bytes are waiting. The caller must call announce later.
func (q *queue) add(encode func([]byte) []byte) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.closed {
		q.added = encode(q.added)
		q.busy = true
	}
	return len(q.added)
}

func (q *queue) announce() { wake.Up(q.more) }

// Read implements io.Reader.
func (q *queue) Read(b []byte) (int, error) {
	for q.sent == len(q.sending) {
		q.mu.Lock()
		q.sending, q.added = q.added, emptied(q.sending, maxKept)
		q.sent = 0
		if len(q.sending) == 0 && q.busy { // net/http is asking for more, so it has written all that we gave it
			q.busy = false
			q.idleAt = time.Now()
		}
		closed, ended := q.closed, q.ended
		q.notify()
		q.mu.Unlock()

		if closed {
			return 0, io.ErrClosedPipe
		}
		if len(q.sending) == 0 && ended {
			return 0, io.EOF
		}
		if len(q.sending) == 0 {
			<-q.more
		}
	}

	q.mu.Lock()
	q.readAt = time.Now()
	q.mu.Unlock()
	n := copy(b, q.sending[q.sent:])
	q.sent += n
	return n, nil
}

// lastRead returns when net/http last took data from the queue to send it, or the zero time if it never has.
func (q *queue) lastRead() time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.readAt
}

// end closes the request body gracefully: Read returns io.EOF once the queued requests are sent. The gRPC call then
// finishes normally, with a status. Close cancels the call instead, which proxies and nodes log as an error.
func (q *queue) end() {
	q.mu.Lock()
	q.ended = true
	q.mu.Unlock()
	q.announce()
}

// Close drops the requests that wait, and makes net/http cancel the call.
func (q *queue) Close() error {
	q.mu.Lock()
	q.closed = true
	q.busy = false
	q.added = nil
	q.notify()
	q.mu.Unlock()
	q.announce()
	return nil
}

// notify wakes the goroutines that wait in flush. The caller must hold mu.
func (q *queue) notify() {
	if q.changed != nil {
		close(q.changed)
		q.changed = nil
	}
}

// flush waits until all requests are written to the connection, and returns when that happened. q may be nil.
func (q *queue) flush(ctx context.Context) (written time.Time, err error) {
	for q != nil {
		q.mu.Lock()
		if q.busy && q.changed == nil {
			q.changed = make(chan struct{})
		}
		busy := q.busy
		idleAt := q.idleAt
		changed := q.changed
		q.mu.Unlock()
		if !busy {
			return idleAt, nil
		}

		q.announce()
		select {
		case <-changed:
		case <-ctx.Done():
			return written, ErrNoReply
		}
	}
	return written, nil
}
