package transport

import (
	"errors"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// batch is one request for several appends, its members. A pipelined append is in a batch even if it is the only one.
// The batch has a copy of the events, so that a member can end while the batch makes further attempts. Each attempt has
// the same events.
type batch struct {
	call     Call
	members  appendList
	expected int64   // the version of the first member; call may have a guessed one
	data     []byte  // the data and the metadata of all events
	settled  []*Call // former members that have their result, and whose callers are not woken yet

	outdated bool // it has events that must not be stored, see drop; call.mu guards it
}

// errOutdated ends a batch that must not be sent. No caller gets it.
var errOutdated = errors.New("an append of the batch has ended")

// newBatch moves the appends of a plan from the waiting ones into a batch.
func (q *streamQueue) newBatch(p *plan) *batch {
	b, _ := q.s.batches.Get().(*batch)
	if b == nil {
		b = &batch{}
		b.call.t, b.call.batch = q.s.t, b
	}
	first, c := q.waiting.head, &b.call
	c.beginAppend(first.credentials)
	c.sequence, c.place.queue = first.sequence, q
	c.Append.Stream, c.Append.Expected, c.Append.RequireLeader = first.Append.Stream, first.Append.Expected, first.Append.RequireLeader
	c.copyAttempts(first)
	b.expected = first.Append.Expected
	b.data = slices.Grow(b.data[:0], p.size)
	for range p.appends {
		m := q.waiting.head
		q.waiting.remove(m)
		b.members.push(m)
		m.place.batch, m.place.offset = b, int64(len(c.Append.Events))
		for _, e := range m.Append.Events {
			e.Data, e.Metadata = b.copyOf(e.Data), b.copyOf(e.Metadata)
			c.Append.Events = append(c.Append.Events, e)
		}
	}
	return b
}

func (b *batch) copyOf(data []byte) []byte {
	if data == nil {
		return nil // missing metadata is not sent
	}
	b.data = append(b.data, data...)
	return b.data[len(b.data)-len(data):]
}

// copyAttempts gives c the history of another call, which does not change meanwhile.
func (c *Call) copyAttempts(from *Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history, c.ticket = from.history, 0 // no ticket, so that cancelling c does not cancel the other call
}

// detach removes a member. It gets the attempts of the batch as its own. It is called with call.mu held.
func (b *batch) detach(m *Call) {
	b.members.remove(m)
	m.place.batch = nil
	m.copyAttempts(&b.call)
}

// drop removes a member whose context has ended. If the batch is certainly not stored, the member fails without
// MaybeApplied. Then the batch must not be sent any more, and the other members get a new one.
func (b *batch) drop(m *Call) {
	c := &b.call
	c.mu.Lock()
	defer c.mu.Unlock()
	b.outdated = !c.outcomeUnknown && !c.awaitsReply && !c.replied
	b.detach(m)
}

// resolve decides what the result of a batch means for each member. Either the member gets a result, or it waits again.
// resolve returns true if the whole batch waits for another attempt.
func (q *streamQueue) resolve(b *batch, err error) (again bool) {
	c := &b.call
	c.mu.Lock()
	defer c.mu.Unlock()
	reply, events := &c.Completed, int64(len(c.Append.Events))
	wrongVersion := err == nil && reply.Result == messages.WrongExpectedVersion
	passed := wrongVersion && reply.HasCurrent && reply.CurrentVersion > c.Append.Expected
	if passed && c.Append.Expected >= 0 && reply.CurrentVersion-c.Append.Expected < events {
		c.outcomeUnknown = false // the stream is too short to have the events, and will never accept them
	}
	shared := !b.members.empty() && int64(len(b.members.head.Append.Events)) < events
	switch {
	case b.members.empty(): // streams.remove is about to cancel it
		c.abandoned = true
	case errors.Is(err, errOutdated):
		q.split(b, false)
	case wrongVersion && c.place.pipelined && (b.expected == expectAny || !passed):
		if !q.draining {
			q.pipeline.refused()
		}
		c.discountAttempt()
		if c.outcomeUnknown {
			c.Append.Expected, c.compared = b.expected, false
			q.waitAgain(c, q.waiting.after(c.sequence))
			return true
		}
		q.split(b, false)
	case c.outcomeUnknown || !shared:
	case wrongVersion && c.hasExactVersion():
		q.splitByVersion(b)
	case errors.Is(err, ErrBadRequest) || err == nil && reply.Result == messages.InvalidTransaction:
		c.discountAttempt()
		q.split(b, true) // the reply does not say which event is the cause
	}
	for m := range b.members.all {
		q.settle(b, m)
	}
	q.leave(c)
	return false
}

// discountAttempt takes back the last attempt of a batch, because the members have not caused its refusal.
func (c *Call) discountAttempt() {
	c.attempts--
	c.replied = false
}

// splitByVersion splits a batch with exact versions that the server has refused. Each member gets the result that it
// would have got alone. The first members fail as long as the reply shows that their versions are wrong.
func (q *streamQueue) splitByVersion(b *batch) {
	reply := &b.call.Completed
	for m := range b.members.all {
		// With ids of the caller and a lower version, the append may repeat stored events. Then it succeeds.
		unclear := !reply.HasCurrent || m.OwnIDs && m.Append.Expected < reply.CurrentVersion
		switch {
		case unclear:
			m.place.alone = true
		case m.Append.Expected == reply.CurrentVersion:
			m.place.alone = m.place.offset == 0 // the same batch again would get the same reply
		case m == b.members.head:
			q.settle(b, m)
		}
	}
	b.call.discountAttempt()
	q.split(b, false)
}

// split lets the members wait again. It is only called if the server has certainly not stored the batch.
func (q *streamQueue) split(b *batch, alone bool) {
	next := q.waiting.after(b.call.sequence)
	b.call.sentAfter = time.Time{}
	for m := range b.members.all {
		b.detach(m)
		m.place.alone = m.place.alone || alone
		q.waitAgain(m, next)
	}
}

// settle gives a member its part of the reply.
func (q *streamQueue) settle(b *batch, m *Call) {
	m.Completed = b.call.Completed
	if m.Completed.Result == messages.Success {
		m.Completed.First += m.place.offset
		m.Completed.Last = m.Completed.First + int64(len(m.Append.Events)) - 1
	}
	b.detach(m)
	q.leave(m)
	b.settled = append(b.settled, m)
}

// wakeAndRecycle wakes the callers of the settled members, and allows the transport to use the batch again.
func (b *batch) wakeAndRecycle(err error) {
	for _, m := range b.settled {
		m.wake(err)
	}
	clear(b.settled)
	b.settled, b.outdated = b.settled[:0], false
	if cap(b.data) <= 2*maxBatch && b.call.reset() {
		b.call.t.streams.batches.Put(b)
	}
}
