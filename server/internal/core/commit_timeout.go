package core

import (
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// A client may retry a write whose events are staged but not yet committed. EventStoreDB lets such a retry time out
// instead of answering it, so we do too.
const (
	commitTimeout        = 2 * time.Second
	timeoutCheckInterval = time.Second // timeouts fire only at multiples of this interval after startup
)

// timeoutQueue holds requests whose reply is delayed until they time out. It needs no size limit, because each session
// limits its own outstanding requests. Only the writer goroutine may use it.
type timeoutQueue struct {
	startedAt time.Time
	timer     *time.Timer
	requests  []timedRequest // sorted by deadline
}

type timedRequest struct {
	*Request
	due time.Time
}

func newTimeoutQueue() timeoutQueue {
	l := timeoutQueue{startedAt: time.Now(), timer: time.NewTimer(commitTimeout)}
	l.timer.Stop()
	return l
}

// replyAtTimeout makes the client of a timed-out write wait for its reply until the commit timeout has really passed,
// as on EventStoreDB. The request's events are no longer needed, so their memory is freed right away.
func (w *writer) replyAtTimeout(r *Request) {
	r.Requester.BodyReleased(r.Size)
	r.Size = 0
	r.Body = nil
	r.Write = messages.Append{}

	l := &w.timeouts
	l.requests = append(l.requests, timedRequest{r, l.deadline(commitTimeout)})
	if len(l.requests) == 1 {
		l.timer.Reset(time.Until(l.requests[0].due))
	}
}

// deadline returns when a timeout that starts now will fire. It rounds up to the next periodic timeout check.
func (l *timeoutQueue) deadline(after time.Duration) time.Time {
	age := time.Since(l.startedAt) + after + timeoutCheckInterval - 1
	return l.startedAt.Add(age - age%timeoutCheckInterval)
}

// replyToTimedOut replies to the requests whose deadline has passed.
func (w *writer) replyToTimedOut() {
	if w.replication != nil {
		w.lockCluster()
		defer w.unlockCluster()
	}

	l := &w.timeouts
	for len(l.requests) > 0 && !l.requests[0].due.After(time.Now()) {
		w.reply(l.requests[0].Request)
		l.requests[0] = timedRequest{}
		l.requests = l.requests[1:]
	}
	w.flush()

	if len(l.requests) > 0 {
		l.timer.Reset(time.Until(l.requests[0].due))
	}
}
