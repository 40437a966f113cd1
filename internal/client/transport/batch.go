package transport

import (
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore/internal/client/appendqueue"
	"github.com/goeventstore/eventstore/messages"
)

// The methods in this file combine queued appends into a request, and pass the request's result back to each append.
// They are called with streams.mu held.

// newRequest marks n waiting appends, starting at first, as sent, and returns the request that carries them. That is
// the append itself if n is 1, and otherwise a new batch.
func (q *streamQueue) newRequest(first *entry, n int) *Write {
	w := first.Owner
	switch {
	case n > 1:
		w = q.newBatch(first, n)
	case q.IsOvertaken(first):
		w.mu.Lock()
		w.unsendable = fmt.Errorf("%w: %w", errOvertaken, w.lastErr)
		w.mu.Unlock()
	}

	w.first = first
	w.appends = n
	w.callers = n

	w.follows = q.Send(n)
	if !w.follows {
		q.scope = q.s.t.orderScopeOf(q.s.t.live.Load())
	}
	w.scope = q.scope
	q.s.requests++
	return w
}

// newBatch returns one request with the events of n appends, starting at first. The appends become its members.
func (q *streamQueue) newBatch(first *entry, n int) *Write {
	m := first.Owner
	b := q.s.t.BeginAppend(m.credentials)
	b.queue = q
	b.sequence = m.sequence
	b.admitted = true
	b.Append.Stream = m.Append.Stream
	b.Append.Expected = m.Append.Expected
	b.Append.RequireLeader = m.Append.RequireLeader
	b.setHistory(&m.history)

	a := first
	for range n {
		m = a.Owner
		m.batch = b
		m.offset = len(b.Append.Events)
		b.Append.Events = append(b.Append.Events, m.Append.Events...)
		a = a.Next()
	}
	return b
}

// drop abandons the append m because its context is done. m is part of a batch: several callers' appends that are sent
// as one request. What happens to the batch depends on whether the server may have stored it.
func (q *streamQueue) drop(m *Write) {
	b := m.batch
	b.mu.Lock()
	defer b.mu.Unlock()

	m.setHistory(&b.history)
	q.Abandon(&m.entry)
	b.callers--

	switch {
	case b.callers == 0 && !b.awaitsReply && !b.replied:
		// No caller is left, so abandon the batch. A batch in flight must still wait for its reply: a caller may append
		// the same events again, and that new append must not overtake the batch.
		b.abandoned = true
	case !b.outcomeUnknown && !b.awaitsReply && !b.replied:
		// The batch is surely not stored. So m fails as not applied, and the other appends get a new batch.
		b.unsendable = errWithdrawn
	default:
		// The batch may be stored, so m's events stay in it: the server detects a retry as a duplicate only if it has
		// the same events. Copy m's data, which its caller may now change.
		for i := range m.Append.Events {
			e := &b.Append.Events[m.offset+i]
			e.Data = slices.Clone(e.Data)
			e.Metadata = slices.Clone(e.Metadata)
		}
	}
}

// resolve applies the result of the request w to its appends: each completes or waits to be resent. It returns the
// completed ones, linked by nextCompleted, newest first. Their waiters are signaled in that order. So a goroutine that
// waits for the oldest append first wakes only once, and finds the others already done.
func (q *streamQueue) resolve(w *Write, err error) (finished *Write) {
	w.mu.Lock()
	result := w.resultOf(err)
	history := w.history
	w.mu.Unlock()

	first := w.first
	n := w.appends
	if n > 1 {
		w.queue = nil
	} else {
		w.first = nil
	}
	q.s.requests--

	again := history // the attempt history that resent appends inherit
	// If the server replied, this attempt does not count against the appends that we resend. They may not be at fault:
	// one bad append can get a whole batch rejected, and a failed request can also fail those pipelined behind it.
	if again.replied {
		again.attempts--
		again.replied = false
	}
	// A successful reply may cover only the first few appends of the request. We resend the remaining appends, and the
	// reply proves that they were not stored, so their outcome is no longer unknown.
	if result.Outcome == appendqueue.Stored {
		again.outcomeUnknown = false
	}

	var reply messages.AppendCompleted
	if err == nil {
		reply = w.Completed
		q.failure = nil
	}

	q.Resolve(first, n, result, func(a *entry, offset int, v appendqueue.Verdict) {
		m := a.Owner
		m.batch = nil
		switch {
		case v == appendqueue.Again && m.queue == nil: // the caller has stopped waiting, so do not resend
			q.Remove(a)
			return
		case v == appendqueue.Again:
			m.setHistory(&again)
			return
		case m.queue == nil:
			return
		case v == appendqueue.PartlyStored:
			m.result = errPartlyStored
		case v == appendqueue.OutOfOrder:
			m.result = errOutOfOrder
			history.outcomeUnknown = true
			m.setHistory(&history)
		default:
			m.result = err
		}

		if m != w {
			m.setHistory(&history)
			m.Completed = reply
			if reply.Result == messages.Success {
				m.Completed.First += int64(offset)
				m.Completed.Last = m.Completed.First + int64(a.Events) - 1
			}
		}

		m.queue = nil
		m.nextCompleted = finished
		finished = m
		q.s.appends--
	})
	return finished
}
