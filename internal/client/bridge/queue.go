package bridge

import (
	"context"
	"io"
	"sync"
	"time"
)

// queue is the body of a two-way call. The read loop adds requests, and net/http reads them.
//
// It returns io.EOF only after end. A server that sees the end of the requests stores the remaining appends without replies.
type queue struct {
	more chan struct{} // has room for one value, which tells Read to look again

	sending []byte // only for Read
	sent    int    // bytes of sending

	mu      sync.Mutex // guards the fields below
	added   []byte
	closed  bool
	ended   bool
	readAt  time.Time     // when Read last returned requests
	busy    bool          // some requests are not written to the connection yet
	idleAt  time.Time     // when busy became false
	changed chan struct{} // made by a goroutine that waits, and closed when Read has taken requests or is idle
}

func newQueue() *queue { return &queue{more: make(chan struct{}, 1)} }

// add lets encode append requests, and returns how many bytes wait. The caller must call announce later.
func (q *queue) add(encode func([]byte) []byte) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.closed {
		q.added, q.busy = encode(q.added), true
	}
	return len(q.added)
}

func (q *queue) announce() { signal(q.more) }

// signal gives a value to a channel with room for one, unless it has one.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Read implements io.Reader.
func (q *queue) Read(b []byte) (int, error) {
	for q.sent == len(q.sending) {
		q.mu.Lock()
		q.sending, q.added, q.sent = q.added, emptied(q.sending, maxKept), 0
		if len(q.sending) == 0 && q.busy { // net/http writes what it has read before it reads again
			q.busy, q.idleAt = false, time.Now()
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

// lastRead returns when net/http last took requests. It is zero if it has taken none.
func (q *queue) lastRead() time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.readAt
}

// end says that there are no further requests. Unlike Close, it lets the call end with a status, which proxies and
// nodes do not log as an error.
func (q *queue) end() {
	q.mu.Lock()
	q.ended = true
	q.mu.Unlock()
	q.announce()
}

// Close drops the requests that wait, and makes net/http cancel the call.
func (q *queue) Close() error {
	q.mu.Lock()
	q.closed, q.busy, q.added = true, false, nil
	q.notify()
	q.mu.Unlock()
	q.announce()
	return nil
}

// notify is called with mu held.
func (q *queue) notify() {
	if q.changed != nil {
		close(q.changed)
		q.changed = nil
	}
}

// flush waits until all requests are written to the connection, and returns when the last one was. q may be nil.
func (q *queue) flush(ctx context.Context) (written time.Time, err error) {
	for q != nil {
		q.mu.Lock()
		if q.busy && q.changed == nil {
			q.changed = make(chan struct{})
		}
		busy, idleAt, changed := q.busy, q.idleAt, q.changed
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
