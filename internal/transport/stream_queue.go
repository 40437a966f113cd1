package transport

import (
	"cmp"
	"time"

	"github.com/goeventstore/eventstore/internal/pause"
)

// streamQueue has the pending appends to one stream. While a request is active, further appends wait. When it has its
// result, they are sent together as a batch. This costs a server much less than a request for each. It also keeps the
// order of the calls on servers that reorder requests. pipeline.go says when several requests are active at once.
//
// # States
//
// A request is a single append or a batch. It is active from its first attempt until it has a result. During that time
// it goes through the states of a Call. An append in a batch is a member, and makes no attempts itself.
//
//	state    event                                            next state  function
//	new      the queue is empty                               active      streams.add
//	new      the queue is not empty                           waiting     streams.add
//	waiting  it is next, and no other append can join it      active      take
//	waiting  it is next, with others or for the pipeline      member      take
//	active   the request has a result                         settled     streams.finish
//	member   the result of the batch applies to the append    settled     resolve
//	member   the batch is refused because of another append   waiting     resolve
//	any      its context ends                                 settled     streams.remove
//
// Close needs no state of its own: the active request fails with ErrClosed, and then each next one does.
//
// All methods except timerEnded are called with streams.mu held.
type streamQueue struct {
	s    *streams
	name string

	active    appendList
	waiting   appendList
	plan      plan // the next request
	pending   int  // appends that are not settled
	returning int  // how many new appends the queue expects: one for each result that it has delivered

	ordered    int // active requests that later appends must not overtake
	orderedOwn int // of these: the requests for which hasOwnIDsWithAny is true

	sending  bool // a goroutine is in sendAndUnlock
	draining bool // appends have returned to waiting, so nothing is sent while a request is active
	gathered bool // an append has waited
	kept     bool // the queue is in streams.kept

	pipeline  pipeline
	timer     *time.Timer // nil before it is first needed
	timerRuns bool
	barriers  []*barrier
	failure   error // of the last request, if it has ended without a reply
}

// place says where an append or a batch is in the queue of its stream.
type place struct {
	queue      *streamQueue // nil when it is not in a queue
	list       *appendList  // without a queue, it is a bucket of loneAppends
	prev, next *Call
	ctxDone    <-chan struct{} // of the context of an append

	batch  *batch // of a member
	offset int64  // of a member: how many events are before its own in the batch
	alone  bool   // the append must not share a request

	// These fields are for an active request.
	admitted  bool  // it has passed the limit of Config.MaxWaiting
	ordered   bool  // see streamQueue.ordered
	pipelined bool  // only its expected version keeps it from overtaking earlier requests
	unspaced  bool  // it is pipelined, and was sent right after the previous request
	after     int64 // the event number that its events should follow, or unknownNumber
}

// sendsAtOnce reports whether the caller of a new append can send it without waiting.
func (q *streamQueue) sendsAtOnce(c *Call) bool {
	if !q.waiting.empty() {
		return false
	}
	return q.active.empty() || !q.sending && !c.mayShare() && q.mayOvertake(c)
}

// mayOvertake reports whether the server may handle an append before the active requests. It may store concurrent
// blocking appends in any order. An async append must be stored before later calls.
func (q *streamQueue) mayOvertake(c *Call) bool {
	if q.draining || c.changesMetadata() {
		return false
	}
	return q.ordered == 0 || q.ordered == q.orderedOwn && c.hasOwnIDsWithAny()
}

// enter counts a new append.
func (q *streamQueue) enter(c *Call) {
	c.place.queue = q
	q.pending++
	q.s.appends++
	q.pipeline.peak = max(q.pipeline.peak, q.pending)
	if q.returning > 0 {
		q.returning--
		q.pipeline.due = q.returning == 0
	}
}

// leave is called when an append or a batch is in no list any more.
func (q *streamQueue) leave(c *Call) {
	c.place.queue = nil
	if c.batch == nil {
		q.pending--
		q.s.appends--
		q.returning++
	}
}

// wait adds a new append to the waiting ones.
func (q *streamQueue) wait(c *Call) {
	q.gathered = true
	q.waiting.push(c)
}

// waitAgain puts an append or a batch back before next, after the server has refused it.
func (q *streamQueue) waitAgain(c, next *Call) {
	q.waiting.insertBefore(c, next)
	q.plan, q.draining = plan{}, true
}

// stopWaiting removes a waiting append whose context has ended. Its error will say why the active request is late.
func (q *streamQueue) stopWaiting(c *Call) {
	q.waiting.remove(c)
	q.plan = plan{}
	if cause := q.lastFailure(); cause != nil {
		c.mu.Lock()
		c.lastErr = cause
		c.mu.Unlock()
	}
}

// lastFailure returns why the last attempt of a request has failed, or nil if the last result was a reply.
func (q *streamQueue) lastFailure() error {
	if q.active.empty() {
		return q.failure
	}
	return cmp.Or(q.active.head.lastFailure(), q.failure)
}

// activate adds a request to the active ones. The caller then submits it.
func (q *streamQueue) activate(c *Call, ordered, pipelined bool) {
	c.place.pipelined = pipelined
	q.noteRequest(c)
	q.draining = false
	q.active.push(c)
	q.s.requests++
	if ordered {
		q.keepOrderBehind(c)
	}
}

// keepOrderBehind makes later appends stay behind a request, if it is active.
func (q *streamQueue) keepOrderBehind(c *Call) {
	if c.place.list == &q.active && !c.place.ordered {
		c.place.ordered = true
		q.countOrdered(c, 1)
	}
}

func (q *streamQueue) deactivate(c *Call) {
	q.s.replyTime.forget(c)
	q.active.remove(c)
	q.s.requests--
	if c.place.ordered {
		c.place.ordered = false
		q.countOrdered(c, -1)
	}
}

func (q *streamQueue) countOrdered(c *Call, n int) {
	q.ordered += n
	if c.hasOwnIDsWithAny() {
		q.orderedOwn += n
	}
}

// maxSends is how many requests a caller or the read loop sends for others. A new goroutine sends the rest.
const maxSends = 64

// sendAndUnlock sends the requests that may be sent now, and unlocks streams.mu. It does not hold the lock while it
// submits a request. Only one goroutine at a time sends, so that the requests stay in order.
func (q *streamQueue) sendAndUnlock() {
	s := q.s
	for sent := 0; !q.sending; sent++ {
		if sent == maxSends {
			q.sending = true
			s.t.Workers.Go(func() {
				s.mu.Lock()
				q.sending = false
				q.sendAndUnlock()
			})
			break
		}
		q.openBarriers()
		c := q.next()
		if c == nil {
			q.openBarriers() // next may have removed appends
			s.release(q)
			break
		}
		q.sending = true
		s.countWaiting()
		s.mu.Unlock()
		s.t.submit(c)
		s.lock()
		q.sending = false
	}
	s.countWaiting()
	s.mu.Unlock()
}

// next activates the next request and returns it. It returns nil if nothing may be sent now.
func (q *streamQueue) next() *Call {
	for !q.waiting.empty() {
		send, pipelined := q.decide()
		if !send {
			return nil
		}
		if !q.dropExpired() {
			return q.take(pipelined)
		}
	}
	q.stopTimer()
	return nil
}

// dropExpired removes the appends of the plan whose contexts have ended. It reports whether there were any.
func (q *streamQueue) dropExpired() (dropped bool) {
	last := q.plan.last
	for c := range q.waiting.all {
		select {
		case <-c.place.ctxDone:
			dropped = true
			q.stopWaiting(c)
			q.leave(c)
			if c.async.ctx != nil { // Do watches the context itself
				c.wake(pause.ContextError(c.async.ctx, c.lastFailure()))
			}
		default:
		}
		if c == last {
			break
		}
	}
	return dropped
}

// take turns the plan into an active request.
func (q *streamQueue) take(pipelined bool) *Call {
	p, c := q.plan, q.waiting.head
	q.plan = plan{}
	if p.appends == 1 && !pipelined {
		q.waiting.remove(c)
	} else {
		c = &q.newBatch(&p).call
	}
	c.place.admitted = true
	q.s.replyTime.start(c, false)
	short := pipelined && !c.hasExactVersion() && p.isShort()
	q.activate(c, p.ordered, pipelined)
	if short {
		q.pipeline.end = unknownNumber // nothing may follow it, see minGuessed
	}
	if q.s.disconnected && c.batch != nil {
		watchContexts(&c.batch.members)
	}
	q.stopTimer()
	return c
}
