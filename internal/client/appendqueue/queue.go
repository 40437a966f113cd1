// Package appendqueue decides when the pending appends to one stream are sent, which of them are batched into one
// request, and what the result of a request means for each of them. It holds only the rules: package transport has the
// locks and timers, and does the sending.
//
// An append is either waiting or in flight. The first waiting append is sent when one of these rules holds:
//
//  1. Nothing is in flight.
//  2. Its order does not matter: no append of AppendAsync is in flight, or it and all of those have caller-chosen IDs.
//  3. It follows the append before it. Either it expects the last event of that append, so that the server rejects it
//     if it arrives first. Or both have new ids, the server keeps the order of requests, and there are no batches.
//
// The appends behind it join its request if they can be batched with it. Under rules 2 and 3 the queue first collects
// such appends until Due is called. Once appends have been put back to waiting, only rule 1 applies.
package appendqueue

import (
	"bytes"

	"github.com/goeventstore/eventstore/internal/base/linked"
)

// Server is what the client knows about its server. The queues of all streams share it.
type Server struct {
	Batches      bool // appends may share a request
	KeepsOrder   bool // the server handles the requests of a connection in their order
	HasReordered bool // a request has overtaken another one. Resolve sets it
}

// IDs says where the event ids of an append come from.
type IDs uint8

// An append with ids of several kinds has the last of these kinds.
const (
	NewIDs      IDs = iota // the library has made them, and no earlier append had them
	RepeatedIDs            // the library has made them, and an earlier append had one of them
	OwnIDs                 // the caller has chosen one of them
)

const (
	// MaxBatch is the maximum frame size of a batch.
	MaxBatch = 256 << 10
	// gatherLimit is the size in bytes at which we send a batch without waiting for more appends. Larger batches save
	// the server little work, and keep their callers waiting longer.
	gatherLimit = 16 << 10

	noStream = -1 // as an expected version: the stream must not exist. Lower values are wildcards such as Any
)

// Append is the queue's view of an append. The exported fields must not change while it is in a queue.
type Append[T any] struct {
	Owner         T
	Sequence      uint64 // a later call has a higher number
	Expected      int64
	Events        int
	Header, Size  int // upper bounds on the bytes of the frame without the events, and of the events
	Login         []byte
	RequireLeader bool
	Metadata      bool // the append writes the metadata of the stream
	Async         bool // the append must be stored before later appends
	IDs           IDs

	sent    bool // the append is in flight
	follows bool // we pipelined this append: it was sent before the reply to the one that it must follow
	// unchecked is true if the server does not enforce this append's order, so we must verify it from the reply. That
	// is the case for a pipelined append without an exact expected version, and for the append that it follows.
	unchecked bool
	retries   bool // the request that carries this append has failed and is being retried
	// group limits batching: only appends with the same group may share a request. New appends are in group 0. The
	// appends of a failed request get a fresh group, so that they are not mixed with others when resent. An append that
	// must be resent alone gets a group to itself.
	group uint64
	link  linked.Link[Append[T]]
}

// Next returns the next append of the queue, or nil.
func (a *Append[T]) Next() *Append[T] { return a.link.Next() }

func (a *Append[T]) prev() *Append[T] { return a.link.Prev() }

func (a *Append[T]) isExact() bool { return a.Expected >= noStream }

// isUnordered reports whether the append may be reordered with others like it. We promise no order for appends that
// have both caller-chosen event IDs and a wildcard expected version, such as Any.
func (a *Append[T]) isUnordered() bool { return a.IDs == OwnIDs && !a.isExact() }

// continues reports whether a picks up where prev leaves off. For example, if prev expects version 5 and adds two
// events, a must expect 7. Two appends with the same wildcard version, such as Any, also qualify. Empty appends and
// metadata writes never do.
func (a *Append[T]) continues(prev *Append[T]) bool {
	expected := prev.Expected
	if prev.isExact() {
		expected += int64(prev.Events)
	}
	return a.Expected == expected && a.Events > 0 && prev.Events > 0 && !a.Metadata && !prev.Metadata
}

func (a *Append[T]) hasSenderOf(b *Append[T]) bool {
	return a.RequireLeader == b.RequireLeader && bytes.Equal(a.Login, b.Login)
}

// mayShare reports whether the append may be batched with others. docs/maintainers/client.md explains each exclusion.
func (a *Append[T]) mayShare() bool {
	isNewOrExact := a.IDs == NewIDs || a.isExact()
	return a.Events > 0 && !a.Metadata && a.Expected != noStream && isNewOrExact
}

// Queue holds the pending appends to one stream, in call order. Set Server before the first use.
type Queue[T any] struct {
	Server *Server

	appends linked.List[Append[T]]
	// next is the append to send next. Once nothing is in flight, it is reset to the oldest, so that resends go first.
	next        *Append[T]
	waitingSize int    // the total Size of the waiting appends
	groups      uint64 // is a counter that generates unique values for Append.group

	sent      int // the number of appends in flight
	async     int // how many appends in flight have Async set
	unordered int // how many Async appends in flight may be stored in any order among themselves

	due       bool // time is up for collecting a larger batch; send what is waiting
	pipelined bool // we have sent an append ahead of its predecessor's reply since the queue was last idle
	draining  bool // some appends must be resent, so we send nothing until all requests in flight have ended
	// lastFailed stops us from pipelining after a failure. It stays true until a request succeeds with no other append
	// waiting to be resent.
	lastFailed bool

	// stored lists the event numbers that recent pipelined appends received, in call order. We use it to notice when a
	// resent append lands out of order. It covers only appends without an exact expected version, since the server
	// checks the others.
	stored []storedAppend
}

// First returns the oldest append, or nil if the queue is empty.
func (q *Queue[T]) First() *Append[T] { return q.appends.First() }

// Add adds a new append, which then waits.
func (q *Queue[T]) Add(a *Append[T]) {
	q.appends.Add(a, &a.link)
	if q.next == nil {
		q.next = a
	}
	q.waitingSize += a.Size
}

// Remove removes an append. If the append is in flight, the caller must abandon its request.
func (q *Queue[T]) Remove(a *Append[T]) {
	if q.next == a {
		q.next = a.Next()
	}
	q.appends.Remove(&a.link)
	q.waitingSize -= a.Size
	if a.sent {
		q.setSent(a, false)
	}
}

// Abandon marks an append whose caller has stopped waiting while its batch is still in flight. Later appends stay
// behind the batch, because the caller may append the same events again.
func (q *Queue[T]) Abandon(a *Append[T]) {
	if !a.Async {
		a.Async = true
		q.async++
	}
}

// Due stops collecting appends for a batch.
func (q *Queue[T]) Due() { q.due = q.next != nil }

// Gathers reports whether the waiting appends are held back only to collect a larger batch, until Due is called.
func (q *Queue[T]) Gathers() bool {
	a := q.next
	return q.sent > 0 && q.maySend(a) && q.Server.Batches && a.mayShare() &&
		a.group == 0 && !q.due && q.waitingSize < gatherLimit
}

// Plan returns the appends that are to be sent now in one request: first and those after it, n in all. n can be 0.
func (q *Queue[T]) Plan() (first *Append[T], n int) {
	first = q.next
	if !q.maySend(first) || q.Gathers() {
		return nil, 0
	}
	if !q.Server.Batches || !first.mayShare() {
		return first, 1
	}

	n, size := 1, first.Header+first.Size
	for a := first.Next(); a != nil; a = a.Next() {
		mayJoin := a.group == first.group && a.mayShare() && a.continues(a.prev()) && a.hasSenderOf(first)
		size += a.Size
		if !mayJoin || size > MaxBatch {
			break
		}
		n++
	}
	return first, n
}

// Send marks the n appends returned by Plan as in flight. It reports whether they are pipelined behind others under
// rule 3, in which case they must be sent on the same connection.
func (q *Queue[T]) Send(n int) (follows bool) {
	follows = q.sent > 0 && !q.mayOvertake(q.next)
	if follows {
		q.pipelined = true
		q.next.unchecked = !q.next.isExact()
		q.next.prev().unchecked = q.next.unchecked
	}

	for range n {
		a := q.next
		q.next = a.Next()
		a.follows = follows
		a.retries = false
		q.setSent(a, true)
	}
	q.due = q.due && q.next != nil
	return follows
}

// maySend reports whether a waiting append can be sent now without risk to the order of appends. It accepts nil.
func (q *Queue[T]) maySend(a *Append[T]) bool {
	switch {
	case a == nil:
		return false
	case q.sent == 0:
		return true
	// Wait if earlier appends need resending, so as not to overtake them. A metadata write always waits its turn.
	case q.draining || a.Metadata:
		return false
	}
	return q.mayOvertake(a) || q.mayFollow(a)
}

// mayOvertake reports whether it would be harmless for the given append to be stored before those in flight.
func (q *Queue[T]) mayOvertake(a *Append[T]) bool {
	areAllUnordered := q.async == q.unordered && a.isUnordered()
	return q.async == 0 || areAllUnordered
}

// mayFollow reports whether the append can be pipelined behind the previous one without risk of being stored first.
func (q *Queue[T]) mayFollow(a *Append[T]) bool {
	switch s := q.Server; {
	case q.lastFailed || a.prev().retries || !a.continues(a.prev()):
		return false
	case a.isExact():
		return !s.HasReordered
	default:
		return s.KeepsOrder && !s.Batches && a.IDs == NewIDs && a.prev().IDs == NewIDs && a.hasSenderOf(a.prev())
	}
}

func (q *Queue[T]) setSent(a *Append[T], sent bool) {
	a.sent = sent
	n := -1
	if sent {
		n = 1
	}
	q.waitingSize -= n * a.Size
	if a.Async {
		q.async += n
		if a.isUnordered() {
			q.unordered += n
		}
	}

	q.sent += n
	if q.sent == 0 {
		q.next = q.First()
		q.draining = false
		q.pipelined = false
	}
}

// IsPast reports whether all appends up to a Sequence have completed. With sentOnly it is enough that they are in
// flight and need no further request unless something fails.
func (q *Queue[T]) IsPast(sequence uint64, sentOnly bool) bool {
	oldest := q.First()
	if sentOnly && !q.pipelined && !q.draining {
		oldest = q.next
	}
	return oldest == nil || oldest.Sequence > sequence
}
