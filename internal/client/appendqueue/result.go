package appendqueue

import (
	"cmp"
	"slices"
)

// Outcome is how a request has ended.
type Outcome uint8

// The outcomes.
const (
	Failed       Outcome = iota // the request failed for a reason that applies to all its appends
	Stored                      // the stream has all events of the request, or a prefix of them
	WrongVersion                // the server has rejected the expected version
	Invalid                     // the server has rejected one of its events
	Withdrawn                   // the client makes no further attempt with this request
)

// Result is the result of a request.
type Result struct {
	Outcome    Outcome
	Unknown    bool  // the server may have stored an earlier attempt
	First      int64 // for Stored: the number of the first event
	Events     int   // for Stored: how many events of the request the stream has
	Current    int64 // for WrongVersion: the number of the last event of the stream
	HasCurrent bool  // Current is set; servers before 4.0 do not send it
}

// Verdict is what the result of a request means for one of its appends.
type Verdict uint8

// The verdicts. After Again the append waits, and after all others it has left the queue.
const (
	Done         Verdict = iota // the append has the same result as the request
	Again                       // the append needs another request
	PartlyStored                // the stream has only a prefix of the append's events
	OutOfOrder                  // the append is stored, but out of order with another append

	alone // alone is like Again, but the append is resent in a request of its own. Callers only ever see Again.
)

// Interrupt records that an attempt has failed, so that the request for the n appends starting at first needs a retry.
// If it returns true, the request must end with Withdrawn instead, because a retry could reorder its appends.
func (q *Queue[T]) Interrupt(first *Append[T], n int) (withdraw bool) {
	isSingleOrExact := n == 1 || first.isExact()
	withdraw = q.pipelined && isSingleOrExact
	for a := first; n > 0; a, n = a.Next(), n-1 {
		a.retries = true
	}
	return withdraw
}

// IsOvertaken reports whether an append must not be resent because a later one has been stored.
func (q *Queue[T]) IsOvertaken(a *Append[T]) bool {
	return a.unchecked && len(q.stored) > 0 && a.Sequence < q.stored[len(q.stored)-1].sequence
}

// Resolve applies a result to the n appends starting at first, and calls each for them in order. offset is the number
// of events in the request that precede the events of the append. each may remove the append.
func (q *Queue[T]) Resolve(first *Append[T], n int, r Result, each func(a *Append[T], offset int, v Verdict)) {
	// A pipelined request can come too early: it expects version 7, say, while the stream is still at 5. Either an
	// earlier request failed, or this one overtook it. Neither is a real conflict, so requeue the appends.
	mayBeEarly := !r.HasCurrent || r.Current <= first.Expected
	if r.Outcome == WrongVersion && first.follows && first.isExact() && mayBeEarly {
		r.Outcome = Withdrawn
		if !q.lastFailed && first.prev() != nil && !first.prev().retries {
			q.Server.HasReordered = true
		}
	}

	q.lastFailed = r.Outcome != Stored || q.draining
	q.groups++
	group := q.groups
	offset, again := 0, false
	for a := first; n > 0; n-- {
		next, v := a.Next(), Done
		switch {
		case r.Outcome == Stored:
			v = q.classifyStored(a, offset, &r)
		case r.Outcome == Withdrawn && r.Unknown && !a.isExact():
			// The append may already be stored, so resend it on its own. The server recognizes a duplicate only at the
			// start of a request.
			v = alone
		case r.Outcome == Withdrawn:
			v = Again
		case a != first || n > 1:
			v = classifyRejected(a, offset, again, &r)
		}

		a.group = group
		if v == alone {
			q.groups++
			a.group = q.groups
			v = Again
		}
		if v == Again {
			again = true
			q.draining = true
			q.setSent(a, false)
		} else {
			q.Remove(a)
		}

		events := a.Events
		each(a, offset, v)
		a = next
		offset += events
	}
}

// classifyStored decides the result for one append in a batch that succeeded. Success does not mean that the whole
// batch is stored: after a retry, only its first r.Events events may be. This append starts at event index offset.
func (q *Queue[T]) classifyStored(a *Append[T], offset int, r *Result) Verdict {
	switch {
	case offset >= r.Events && a.Events > 0:
		return Again
	case offset+a.Events > r.Events:
		return PartlyStored
	case a.unchecked && !q.confirmOrder(a, r.First+int64(offset)):
		return OutOfOrder
	}
	return Done
}

type storedAppend struct {
	sequence uint64
	number   int64
}

// confirmOrder uses the event number that an append received to check that the server stored it in call order.
func (q *Queue[T]) confirmOrder(a *Append[T], number int64) bool {
	i, _ := slices.BinarySearchFunc(q.stored, a.Sequence, func(m storedAppend, sequence uint64) int {
		return cmp.Compare(m.sequence, sequence)
	})
	isTooEarly := i > 0 && q.stored[i-1].number > number
	isTooLate := i < len(q.stored) && q.stored[i].number < number
	isOutOfOrder := isTooEarly || isTooLate
	// If two appends have swapped places, blame only the one that was resent. Resent appends have a nonzero group.
	if a.group != 0 && isOutOfOrder {
		return false
	}

	q.stored = slices.Insert(q.stored, i, storedAppend{a.Sequence, number})
	if a == q.First() {
		q.stored = slices.Delete(q.stored, 0, i)
	}
	return true
}

// classifyRejected decides whether to fail or resend one append of a failed batch. The goal is the result that the
// append would have had without batching. again says that an earlier append of the batch is being resent.
func classifyRejected[T any](a *Append[T], offset int, again bool, r *Result) Verdict {
	switch {
	// Resend each append separately. Perhaps just one of them is invalid, or the batch is too big for a proxy.
	case r.Outcome == Invalid:
		return alone
	case r.Outcome != WrongVersion:
		return Done
	case r.Unknown:
		// The conflict may be with our own earlier attempt, which may have been stored. Resend each append separately,
		// because the server recognizes a duplicate only at the start of a request.
		return alone
	case !a.isExact():
		return Done
	case !r.HasCurrent: // without the stream's current version, we cannot tell which appends conflict
		return alone
	case a.IDs != NewIDs && a.Expected < r.Current:
		// This append may repeat one that is already stored. Resend it on its own, because the server recognizes a
		// duplicate only at the start of a request.
		return alone
	case a.Expected == r.Current && offset == 0:
		// The batch expected the right version and still failed, so it would fail again. Try this append on its own.
		return alone
	case a.Expected == r.Current || again:
		return Again // resend, as the stream is at the expected version, or earlier resends may bring it there
	}
	return Done
}
