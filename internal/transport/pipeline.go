package transport

import (
	"math"
	"time"
)

// pipeline lets a queue send further requests before the first has its reply. With one request at a time, an append to
// a distant server would take two round trips.
//
// A pipelined request has the exact version that the stream has after the active requests. If it overtakes one of them,
// or one of them fails, the server refuses it. The queue then waits for all replies and sends its appends again.
//
// For appends with Any the queue guesses this version. A guess has a risk that the protocol cannot remove:
//
//  1. Request A has n events, and request B follows it.
//  2. Another writer stores exactly n events before A.
//  3. The server refuses A, and accepts B. The appends of A are then stored after those of B.
//
// So the queue guesses only for a distant server, only while replies show that there is no other writer, and only with
// an n that is unlikely, see minGuessed. The first active request is never a guess.
type pipeline struct {
	last int64 // the last event number of the stream according to the replies, or unknownNumber
	end  int64 // the last event number after all active requests; unknownNumber if no request may follow them
	due  bool  // the waiting appends should not wait for further ones

	// The most appends that were pending at once: since the queue last had no active request, and in the period before.
	peak, previousPeak int

	aloneAt time.Time // when a reply has last shown that there was no other writer
	otherAt time.Time // when a reply has last shown events of another writer

	// Servers reorder requests that arrive at almost the same time. So the queue leaves time between its requests after
	// a refusal. When spacing is longer than a round trip, it sends one request at a time.
	spacing   time.Duration
	sentAt    time.Time // of the last request; only set for a distant server
	refusedAt time.Time
	inOrder   int // pipelined requests that were sent without a spacing and have succeeded, since the last refusal

	newest      uint64 // the sequence number of the newest pipelined request that was stored
	newestFirst int64  // the number of its first event
}

const unknownNumber = math.MinInt64

const (
	// pipelineFrom is the reply time from which a queue has several active requests.
	pipelineFrom = time.Millisecond
	// guessFrom is the reply time from which it guesses versions.
	guessFrom = 5 * time.Millisecond
	// aloneFor is how long it may guess after a reply has shown that there is no other writer.
	aloneFor = 5 * time.Second
	// rememberFor is how long it remembers another writer or a refusal.
	rememberFor = time.Minute
	// firstSpacing is the spacing after the first refusal. Each further one doubles it.
	firstSpacing = 2 * time.Millisecond
	// inOrderProof is the value of pipeline.inOrder from which the server seems to keep the order of requests.
	inOrderProof = 8

	// minGuessed is how many events a guessed request must have if another request follows it. Then a usual append of
	// another writer cannot take its place. Two events are enough if the request has largeGuessed bytes, and one if the
	// next append cannot join it.
	minGuessed   = 8
	largeGuessed = 64 << 10
	// pipelinedBatch is the size at which a batch is sent if the next one can follow at once. A server begins with a
	// request when it has all bytes, so that larger ones would only make the round trip longer.
	pipelinedBatch = 8 << 10
	// A batch for a near server is full when it has nearBatch bytes and nearAppends appends. More would hardly save the
	// server any work. With several batches, the callers of one can go on while the server stores the next.
	nearBatch   = 60 << 10
	nearAppends = 128
	// gatherParts limits how long appends wait for further ones: for the reply time divided by this number.
	gatherParts = 32
)

// decide completes the plan, and reports whether to send it now. At least one append is waiting.
func (q *streamQueue) decide() (send, pipelined bool) {
	full := q.fillPlan()
	send, pipelined = q.maySend(full)
	for more := send && !full; more; { // the rest is too short for a request of its own
		more = q.plan.grow(&q.waiting)
	}
	return send, pipelined
}

// maySend reports whether the plan may be sent now. If it only has to wait for some time, maySend starts the timer.
func (q *streamQueue) maySend(full bool) (send, pipelined bool) {
	p, first := &q.plan, q.waiting.head
	switch {
	case q.active.empty():
		return true, false
	case q.mayOvertake(first):
		return full || len(q.barriers) > 0 || q.pipeline.due || q.isDistant() && q.isDue(), false
	case !q.mayFollow(first):
		return false, false
	}
	send = full || q.isDue()
	if !first.hasExactVersion() && p.isShort() && max(q.pipeline.peak, q.pipeline.previousPeak) >= 2*minGuessed {
		return false, false // no request may follow it, so it would hold up many appends
	}
	return send && q.isSpaced(), true
}

// fillPlan adds waiting appends to the plan. It reports whether the plan is full.
func (q *streamQueue) fillPlan() bool {
	p := &q.plan
	for {
		if !p.isShort() && (p.size >= pipelinedBatch && q.nextCanFollow() || q.hasHalfOfBurst()) {
			return p.closed || !p.restIsShort()
		}
		if p.size >= nearBatch && p.appends >= nearAppends && !q.isDistant() {
			return true
		}
		if !p.grow(&q.waiting) {
			return p.closed
		}
	}
}

// hasHalfOfBurst reports whether the plan would follow the first request of a burst, and has half of the appends that
// were pending before. The other half then gets its own batch, so that one of them is active when the other has its
// reply. With a single batch, each round trip would begin with a single append, and the others would wait for the spacing.
func (q *streamQueue) hasHalfOfBurst() bool {
	half := q.pipeline.previousPeak / 2
	return half >= minGuessed && q.plan.appends >= half && q.ordered > 0 && !q.active.tail.place.pipelined &&
		q.pipeline.spacing < q.s.replyTime.estimate/4 && q.mayFollow(q.waiting.head)
}

// nextCanFollow reports whether the queue can expect to send another request right after the planned one.
func (q *streamQueue) nextCanFollow() bool {
	if !q.isDistant() {
		return false
	}
	if !q.plan.ordered && q.ordered == 0 {
		return true
	}
	first := q.waiting.head
	return q.pipeline.spacing == 0 && (first.hasExactVersion() || q.mayGuess(first))
}

func (q *streamQueue) isDistant() bool { return q.s.replyTime.estimate >= pipelineFrom }

// mayFollow reports whether a request that begins with c can be pipelined behind the active ones.
func (q *streamQueue) mayFollow(c *Call) bool {
	if !q.isDistant() || q.draining || q.s.disconnected || q.pipeline.end == unknownNumber {
		return false
	}
	return c.addsEvents() && !c.outcomeUnknown && (c.Append.Expected == q.pipeline.end || q.mayGuess(c))
}

// mayGuess reports whether an append may get a guessed version. One with StreamExists may not, because a soft-deleted
// stream refuses StreamExists and accepts the exact version.
func (q *streamQueue) mayGuess(c *Call) bool {
	p := &q.pipeline
	return c.Append.Expected == expectAny && q.s.replyTime.estimate >= guessFrom && p.last != unknownNumber &&
		!p.aloneAt.IsZero() && time.Since(p.aloneAt) < aloneFor
}

// isDue reports whether the waiting appends have waited long enough for further ones. That is so when all callers that
// have got a result have appended again, or when the timer has ended.
func (q *streamQueue) isDue() bool {
	if !q.pipeline.due {
		q.startTimer(q.s.replyTime.estimate / gatherParts)
	}
	return q.pipeline.due
}

// isSpaced reports whether the spacing after the last request is over.
func (q *streamQueue) isSpaced() bool {
	p := &q.pipeline
	if p.spacing > 0 && time.Since(p.refusedAt) >= rememberFor {
		p.spacing = 0
	}
	spacing := p.spacing
	// The first active request often has one event. If another writer has stored one event too, the server accepts
	// a guess that overtakes that request.
	if p.inOrder < inOrderProof && !q.waiting.head.hasExactVersion() && !q.active.tail.place.pipelined {
		spacing = max(spacing, firstSpacing)
	}
	left := spacing - time.Since(p.sentAt)
	if left > 0 {
		q.startTimer(left)
	}
	return left <= 0
}

// startTimer makes the queue decide again after d, unless the timer runs already.
func (q *streamQueue) startTimer(d time.Duration) {
	if q.timerRuns {
		return
	}
	q.timerRuns = true
	q.s.t.Workers.Add(1)
	if q.timer == nil {
		q.timer = time.AfterFunc(d, q.timerEnded)
	} else {
		q.timer.Reset(d)
	}
}

func (q *streamQueue) stopTimer() {
	if q.timerRuns && q.timer.Stop() {
		q.timerRuns = false
		q.s.t.Workers.Done()
	}
}

// timerEnded runs on the goroutine of the timer, without a lock.
func (q *streamQueue) timerEnded() {
	defer q.s.t.Workers.Done()
	q.s.mu.Lock()
	q.timerRuns, q.pipeline.due, q.returning = false, true, 0
	q.sendAndUnlock()
}

// noteRequest is called before a request becomes active. It gives a pipelined request its expected version.
func (q *streamQueue) noteRequest(c *Call) {
	p := &q.pipeline
	if q.active.empty() {
		p.previousPeak, p.peak = p.peak, q.pending
	}
	c.place.unspaced = c.place.pipelined && time.Since(p.sentAt) < firstSpacing/10
	if q.isDistant() {
		p.sentAt = time.Now()
	}
	after := int64(unknownNumber)
	switch {
	case c.place.pipelined:
		after, c.Append.Expected = p.end, p.end
	case !q.active.empty() || !c.addsEvents():
	case c.hasExactVersion():
		after = c.Append.Expected
		if after != p.last { // the version may be outdated, so no guess may be based on it
			p.aloneAt = time.Time{}
		}
	default:
		after = p.last
	}
	c.place.after, p.end, p.due = after, unknownNumber, false
	if after != unknownNumber {
		p.end = after + int64(len(c.Append.Events))
	}
}

// forgetEnd is called when the replies do not show where the stream ends, such as after a failed request. No request
// follows the active ones, and there are no guesses until further replies have arrived.
func (p *pipeline) forgetEnd() { p.last, p.end, p.aloneAt = unknownNumber, unknownNumber, time.Time{} }

// refused is called when the server has refused a pipelined request, once for all that were active together.
func (p *pipeline) refused() {
	p.spacing = min(max(2*p.spacing, firstSpacing), rememberFor)
	p.inOrder = 0
	p.refusedAt, p.aloneAt = time.Now(), time.Time{} // the cause may be another writer
}

// noteResult learns from the result of an active request. It reports whether the events were stored after those of a
// later request, because of a wrong guess.
func (q *streamQueue) noteResult(c *Call, err error) (misplaced bool) {
	p, reply := &q.pipeline, &c.Completed
	if !c.succeeded(err) {
		p.end = unknownNumber
		if err != nil || !c.place.pipelined { // after a refused guess, last lets the next reply reveal another writer
			p.forgetEnd()
		}
		return false
	}
	q.s.replyTime.stop(c)
	switch {
	case !c.addsEvents():
		p.forgetEnd()
	case c.place.after == unknownNumber:
		p.last = max(p.last, reply.Last)
	case reply.First == c.place.after+1:
		p.last = max(p.last, reply.Last) // replies can arrive in any order
		if c.callersExpectAny() && !q.draining && (p.otherAt.IsZero() || time.Since(p.otherAt) >= rememberFor) {
			p.aloneAt = time.Now()
		}
	default:
		p.last, p.end = reply.Last, unknownNumber
		p.aloneAt, p.otherAt = time.Time{}, time.Now()
	}
	if c.place.unspaced && p.inOrder < inOrderProof {
		p.inOrder++
	}
	if c.place.pipelined && c.sequence > p.newest {
		p.newest, p.newestFirst = c.sequence, reply.First
	}
	if misplaced = c.sequence < p.newest && reply.First > p.newestFirst && c.callersExpectAny(); misplaced {
		p.end, p.aloneAt, p.otherAt = unknownNumber, time.Time{}, time.Now()
	}
	return misplaced
}

// callersExpectAny reports whether the appends of a request expect Any, whatever version it was sent with.
func (c *Call) callersExpectAny() bool {
	return c.Append.Expected == expectAny || c.batch != nil && c.batch.expected == expectAny
}
