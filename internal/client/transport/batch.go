package transport

import (
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore/internal/client/appendqueue"
	"github.com/goeventstore/eventstore/messages"
)

// The methods in this file combine queued appends into a request, and pass the request's result back to each append.
// They are called with streams.mu held.

// newRequest builds one request for the next n appends in the queue, and marks them as sent. A single append is sent as
// it is. Several are merged into a batch.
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

// newBatch merges the events of n consecutive appends into one request, and links each append to that request.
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

// drop cancels the append m, which shares one request (a batch) with other callers' appends. The others carry on. m's
// events may still be stored if the batch was already sent.
func (q *streamQueue) drop(m *Write) {
	b := m.batch
	b.mu.Lock()
	defer b.mu.Unlock()

	m.setHistory(&b.history)
	q.Abandon(&m.entry)
	b.callers--

	switch {
	case b.callers == 0 && !b.awaitsReply && !b.replied:
		// Every caller has given up, so discard the batch. Don't do so while it is in flight, because a caller's retry
		// could then overtake it.
		b.abandoned = true
	case !b.outcomeUnknown && !b.awaitsReply && !b.replied:
		// The batch is certainly not stored yet, so we can still leave out the canceled append. Withdraw the batch,
		// which makes the queue build a new one from the remaining appends.
		b.unsendable = errWithdrawn
	default:
		// The batch may already be stored, and the server recognizes a retry only if it has the same events. So m's
		// events must stay in the batch. Copy their bytes, because m's caller has given up and may reuse them.
		for i := range m.Append.Events {
			e := &b.Append.Events[m.offset+i]
			e.Data = slices.Clone(e.Data)
			e.Metadata = slices.Clone(e.Metadata)
		}
	}
}

// resolve handles the outcome of request w. Each append in the request either completes, or stays queued to be resent.
// The completed appends are returned as a linked list, newest first.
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

	again := history // the retry state for any appends that we have to send again
	// If the server replied, the attempt has cost no budget, and we don't report it for the appends that we resend.
	// They may be innocent: one bad append can get its whole batch rejected, along with the requests pipelined behind
	// it.
	if again.replied {
		again.attempts--
		again.replied = false
	}
	// Mark the appends that we resend as certainly not stored. After a lost reply, we may have found only half of the
	// batch in the stream. That also proves that the other half is missing.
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
