package transport

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/appendqueue"
)

// streams keeps a queue for each stream that has pending appends. Package appendqueue decides when to send them and how
// to batch them. This type provides the lock and the batching timer, and submits the requests.
type streams struct {
	t *Transport

	mu     sync.Mutex // guards the fields below, and all queues
	server appendqueue.Server
	queues map[string]*streamQueue
	unused []*streamQueue // emptied queues, kept for reuse so that an append allocates nothing

	gathering []*streamQueue // the queues that delay sending until timer fires, to collect a larger batch
	timer     *time.Timer    // runs while any queue is delaying its appends to collect a larger batch

	disconnected bool  // the transport has no connection
	appends      int64 // the number of appends in all queues, not counting abandoned ones
	requests     int64 // the number of append requests in flight
	// counted is how many queued appends we have added to the client's count of calls that wait for a connection. We
	// keep it so that we can subtract them again after reconnecting.
	counted int64
}

// streamQueue has the pending appends to one stream.
type streamQueue struct {
	appendqueue.Queue[*Write]
	s    *streams
	name string

	// submitting is the sequence number of the request that a goroutine is now passing to the transport, or 0.
	submitting uint64
	// gathering is true while the queue is listed in streams.gathering, where it waits briefly to form a larger batch.
	gathering bool
	// watched is true if queued async appends fail as soon as their contexts are canceled. We enable that only when the
	// queue may stall, after an error or a disconnect. Normally we check only when we send or await an append.
	watched bool
	scope   orderScope    // the connection and credentials used by the requests in flight
	failure error         // why the last attempt has failed, or nil
	changed chan struct{} // created for waitFor to block on; closed when the queue next changes
}

// gatherTime is how long we may hold back an append that is ready to send, so that later ones can join its batch.
const gatherTime = time.Millisecond

// MetadataPrefix is the prefix of the name of the stream that has the metadata of another stream.
const MetadataPrefix = "$$"

// queueName returns the name of the append queue for a stream. A stream and its metadata share a queue, so that a
// change of the metadata cannot overtake earlier appends.
func queueName(stream string) string { return strings.TrimPrefix(stream, MetadataPrefix) }

// add sends a new append, or lets it wait in the queue of its stream.
func (s *streams) add(w *Write) {
	name := queueName(w.Append.Stream)
	s.mu.Lock()

	q := s.queues[name]
	isFirst := q == nil
	switch {
	case isFirst:
		q = s.newQueue(name)
	case s.disconnected:
		mayWait := !s.t.FailFast && s.t.Limits.Waiting.Enter(false)
		if !mayWait {
			s.mu.Unlock()
			w.wake(s.t.cannotWait())
			return
		}
		s.counted++
	}

	w.sequence = s.t.sequence.Add(1)
	w.queue = q
	w.entry.Sequence = w.sequence
	q.Add(&w.entry)
	s.appends++

	if isFirst {
		q.newRequest(&w.entry, 1)
		s.mu.Unlock()
		s.t.submit(&w.Call)
		return
	}

	w.admitted = true
	if q.watched || s.disconnected {
		w.watchContext()
	}
	q.sendAndUnlock()
}

// newQueue registers an empty queue under name, reusing an old queue if possible. It is called with mu held.
func (s *streams) newQueue(name string) (q *streamQueue) {
	if n := len(s.unused); n > 0 {
		q = s.unused[n-1]
		s.unused = s.unused[:n-1]
	} else {
		q = new(streamQueue)
	}

	q.Server = &s.server
	q.s = s
	q.name = name
	s.queues[name] = q
	return q
}

// cannotWait returns the error for a new call that finds no connection and may not wait for one, because
// Config.FailFast is set or too many calls are waiting.
func (t *Transport) cannotWait() error {
	if t.FailFast {
		return disconnected{t.disconnectCause()}
	}
	return ErrQueueFull
}

// finish completes the request w, which carries one append or a batch of them, and wakes their callers. It first sends
// the stream's next request, so that the server is not idle in the meantime.
func (s *streams) finish(w *Write, err error) {
	s.mu.Lock()
	q := w.queue
	isBatch := w.appends > 1
	if q == nil { // the caller gave up, and the request has already been taken off its queue
		s.mu.Unlock()
		return
	}

	finished := q.resolve(w, err)
	q.watched = q.watched && err != nil
	q.sendAndUnlock()
	if isBatch {
		w.Recycle()
	}

	// Wake the callers newest first. A goroutine that started 100 appends usually waits for the oldest first. If we
	// woke it right away, it could block again on each of the other 99. This way, it finds them all done.
	for finished != nil {
		m := finished
		finished = m.nextCompleted
		m.wake(m.result)
	}
}

// interrupt tells the stream's queue that an attempt to send w has failed. appends is how many callers still want the
// result. withdraw is true if the queue will resend the appends itself, so w must not be retried.
func (s *streams) interrupt(w *Write, cause error) (appends int, withdraw bool) {
	var expired []*Write
	s.mu.Lock()
	if q := w.queue; q != nil {
		q.failure = cause
		q.watch()
		for a, n := w.first, w.appends; n > 0; a, n = a.Next(), n-1 {
			if a.Owner.queue != nil && a.Owner.expired() {
				expired = append(expired, a.Owner)
			}
		}
		appends = w.callers - len(expired)
		withdraw = q.Interrupt(w.first, w.appends)
	}
	s.mu.Unlock()

	// Fail the async appends whose contexts are done.
	for _, m := range expired {
		m.expire()
	}
	return appends, withdraw
}

// remove takes an append out of its queue after its caller has stopped waiting. Other appends in its batch continue.
func (s *streams) remove(w *Write) {
	s.mu.Lock()
	q, b := w.queue, w.batch
	if q == nil {
		s.mu.Unlock()
		return
	}

	q.abandon(w)
	isEmpty := b != nil && b.isAbandoned()
	if isEmpty {
		q.resolve(b, context.Canceled)
	}
	q.sendAndUnlock()
	if isEmpty {
		_ = b.cancel()
	}
}

// abandon takes an append off the queue because its caller has stopped waiting. If it shares a request with other
// appends, it keeps its place until that request ends. streams.mu must be held.
func (q *streamQueue) abandon(w *Write) {
	w.queue = nil
	q.s.appends--

	switch {
	case w.batch != nil:
		q.drop(w)
		return
	case w.first != nil:
		q.s.requests--
	case q.failure != nil: // the append was stuck behind a failing request, so tell its caller why
		w.mu.Lock()
		w.lastErr = q.failure
		w.mu.Unlock()
	}
	q.Remove(&w.entry)
}

// maxSends limits how many queued requests one goroutine sends in a row, so that a caller or the read loop is not kept
// busy with the appends of others. A new goroutine sends the rest.
const maxSends = 64

// sendAndUnlock sends the requests that may be sent now, and unlocks streams.mu. It does not hold the lock while it
// submits a request. Only one goroutine at a time sends, so that the requests stay in order.
func (q *streamQueue) sendAndUnlock() {
	s := q.s
	for sent := 0; q.submitting == 0; sent++ {
		w := q.next()
		if w == nil {
			q.removeOrGather()
			break
		}

		q.submitting = w.sequence
		if sent == maxSends {
			s.t.Workers.Go(func() {
				q.submit(w)
				q.sendAndUnlock()
			})
			break
		}

		s.countWaiting()
		s.mu.Unlock()
		q.submit(w)
	}

	if q.changed != nil {
		close(q.changed)
		q.changed = nil
	}
	s.countWaiting()
	s.mu.Unlock()
}

// submit passes a request of the queue to the transport. It is called without streams.mu, and returns with it held.
func (q *streamQueue) submit(w *Write) {
	q.s.t.submit(&w.Call)
	q.s.mu.Lock()
	q.submitting = 0
}

// next returns the request that is to be sent now, or nil. It drops appends whose contexts are done.
func (q *streamQueue) next() *Write {
	for {
		first, n := q.Plan()
		if n == 0 {
			return nil
		}
		if !q.dropExpired(first, n) {
			return q.newRequest(first, n)
		}
	}
}

// dropExpired abandons any of the next n appends whose context is done, and reports whether it found one.
func (q *streamQueue) dropExpired(a *entry, n int) (dropped bool) {
	for ; n > 0; n-- {
		w := a.Owner
		a = a.Next()
		select {
		case <-w.ctxDone:
			dropped = true
			q.abandon(w)
			if w.async.ctx != nil { // only async appends need waking; a blocking caller watches its own context
				w.wake(pause.ContextError(w.async.ctx, w.lastFailure()))
			}
		default:
		}
	}
	return dropped
}

// removeOrGather is called when the queue has nothing to send right now. It recycles an empty queue. If the queue is
// waiting for more appends to fill a batch, it starts a timer that ends the wait.
func (q *streamQueue) removeOrGather() {
	s := q.s
	switch {
	case q.First() == nil && q.name != "":
		delete(s.queues, q.name)
		*q = streamQueue{s: s, gathering: q.gathering, changed: q.changed}
		s.unused = append(s.unused, q)
	case !q.gathering && q.Gathers():
		q.gathering = true
		s.gathering = append(s.gathering, q)
		if len(s.gathering) == 1 {
			s.t.Workers.Add(1)
			s.timer = time.AfterFunc(gatherTime, s.endGathering)
		}
	}
}

// endGathering sends the appends that were delayed to form larger batches. It runs when the timer fires.
func (s *streams) endGathering() {
	defer s.t.Workers.Done()

	s.mu.Lock()
	queues := s.gathering
	s.gathering = nil
	for _, q := range queues {
		q.gathering = false
		q.Due()
		q.sendAndUnlock()
		s.mu.Lock()
	}
	s.mu.Unlock()
}

// close stops the batching timer and at once releases the appends that were waiting for it, so that Transport.Close
// does not have to wait for the timer.
func (s *streams) close() {
	s.mu.Lock()
	stopped := s.timer != nil && s.timer.Stop()
	s.mu.Unlock()
	if stopped {
		s.endGathering()
	}
}

// watch arranges for each async append in the queue to complete as soon as its context is done.
func (q *streamQueue) watch() {
	for a := q.First(); a != nil && !q.watched; a = a.Next() {
		if w := a.Owner; w.queue != nil {
			w.watchContext()
		}
	}
	q.watched = true
}

// updateServer decides again whether appends may be batched and pipelined. The transport calls it before it uses a new
// connection, and when it learns more about the server.
func (s *streams) updateServer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.server = s.t.describeServer()
	s.t.batches.Store(s.server.Batches)
}

// setDisconnected tells the append queues that the connection was lost or is back. An outage can be long, so during one
// we limit how many appends may wait, and fail each as soon as its context is canceled.
func (s *streams) setDisconnected(disconnected bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.disconnected = disconnected
	s.countWaiting()
	if disconnected {
		for _, q := range s.queues {
			q.watch()
		}
	}
}

// countWaiting updates how many queued appends count toward Config.MaxWaiting, which limits the calls that may wait for
// a connection while the client is disconnected.
func (s *streams) countWaiting() {
	var n int64
	if s.disconnected {
		// Subtract one append per request in flight, because those requests are already counted as waiting elsewhere.
		n = max(0, s.appends-s.requests)
	}
	if n != s.counted {
		s.t.Limits.Waiting.Add(n - s.counted)
		s.counted = n
	}
}
