package tcp

import (
	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// These constants limit the requests that one session may have outstanding with the log writer. At the limit, the
// session stops reading from its socket until a request completes. The client's heartbeats go unanswered meanwhile, but
// the replies to its writes show that the server is alive.
const (
	maxQuotaRequests = 4096
	maxQuotaBytes    = 16 << 20
)

// writeQuota counts a session's requests that are outstanding with the log writer. The output's mutex guards it.
type writeQuota struct {
	requests, bytes int
	waiting         bool // true while the read goroutine is blocked on the quota
}

// submit adds a request to the next batch for the log writer. It blocks while the session's write quota is used up.
func (c *session) submit(r *core.Request, size int) error {
	r.Requester = c
	r.Size = size
	if err := c.reserve(size); err != nil {
		return err
	}
	c.submitted = append(c.submitted, r)
	return nil
}

// reserve counts a request against the session's write quota. It blocks until the request fits or the session closes.
func (c *session) reserve(size int) error {
	for !c.out.reserveQuota(size) {
		c.wakeWriter()
		select {
		case <-c.out.quotaFreed:
		case <-c.stop:
			return core.ErrClosed // the session has already recorded why it closed
		}
	}
	return nil
}

// wakeWriter passes the requests collected so far to the log writer.
func (c *session) wakeWriter() {
	if len(c.submitted) > 0 {
		c.server.node.Submit(c.submitted...)
		clear(c.submitted)
		c.submitted = c.submitted[:0]
	}
}

// reserveQuota counts a request against the session's write quota, or returns false if it does not fit. A request of
// any size fits when no others are outstanding.
func (o *output) reserveQuota(size int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()

	s := &o.quota
	full := s.requests >= maxQuotaRequests || s.bytes+size > maxQuotaBytes
	if s.requests > 0 && full {
		s.waiting = true
		return false
	}
	s.requests++
	s.bytes += size
	return true
}

// releaseBytes subtracts size from the memory charged to this client's pending writes, so that it may send more. It is
// for a request whose events have been freed, but whose reply comes later.
func (o *output) releaseBytes(size int) {
	o.mu.Lock()
	o.quota.bytes -= size
	waiting := o.quota.waiting
	o.quota.waiting = false
	o.mu.Unlock()

	if waiting {
		wake.Up(o.quotaFreed)
	}
}

// sendReplies queues replies for the client. The answered requests no longer count toward its limit on pending writes.
// It is usually called on the log writer's goroutine.
func (o *output) sendReplies(frames []byte, requests, size int) error {
	o.mu.Lock()
	err := o.add(frames)
	o.frames += requests - 1
	o.quota.requests -= requests
	o.quota.bytes -= size
	waiting := o.quota.waiting
	o.quota.waiting = false
	o.mu.Unlock()

	wake.Up(o.wake)
	if waiting {
		wake.Up(o.quotaFreed)
	}
	return err
}
