package transport

import (
	"cmp"
	"hash/maphash"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/spin"
	"github.com/goeventstore/eventstore/messages"
)

// streams has a queue for each stream with several pending appends. The methods in this file are how calls enter and
// leave these queues.
type streams struct {
	t       *Transport
	batches sync.Pool // of *batch

	mu        sync.Mutex // guards the fields below, all queues, and the field place of all calls
	queues    map[string]*streamQueue
	unused    []*streamQueue // for other streams, so that an append allocates nothing
	kept      []*streamQueue // they stay in queues while they are empty; the oldest is first
	replyTime replyTime

	disconnected bool
	appends      int64 // in all queues
	requests     int64 // active ones, in all queues
	counted      int64 // what countWaiting has added to Transport.waiting

	lone loneAppends
}

func newStreams(t *Transport) *streams {
	return &streams{t: t, queues: make(map[string]*streamQueue), lone: loneAppends{seed: maphash.MakeSeed()}}
}

// maxKept is how many empty queues may keep what they have learned about their streams.
const maxKept = 1024

// MetadataPrefix begins the name of the stream that has the metadata of another stream.
const MetadataPrefix = "$$"

// queueName returns the name of the queue for a stream. A stream and its metadata share a queue, so that a change of
// the metadata stays behind earlier appends.
func queueName(stream string) string { return strings.TrimPrefix(stream, MetadataPrefix) }

// add sends a new append, or lets it wait in the queue of its stream.
func (s *streams) add(c *Call) {
	s.lock()
	c.sequence = s.t.sequence.Add(1)
	name := queueName(c.Append.Stream)
	if s.addLone(c, name) {
		s.mu.Unlock()
		s.t.submit(c)
		return
	}
	q := s.queueOf(name)
	if q.sendsAtOnce(c) {
		s.replyTime.start(c, q.active.empty())
		q.enter(c)
		q.activate(c, c.async.ctx != nil, false)
		s.mu.Unlock()
		s.t.submit(c)
		return
	}
	if s.disconnected {
		if s.t.FailFast || !s.t.waiting.enter(false) {
			s.mu.Unlock()
			c.wake(s.t.cannotWait())
			return
		}
		s.counted++
		c.watchContext()
	}
	q.enter(c)
	q.wait(c)
	q.sendAndUnlock()
}

// lockTries is how often lock tries to take mu before it waits. mu is usually held for less time than it takes to park
// a goroutine.
const lockTries = 100

// lock locks mu for appends and replies, which are frequent.
func (s *streams) lock() { spin.Lock(&s.mu, lockTries) }

// cannotWait returns the error of a new call that must not wait for a connection.
func (t *Transport) cannotWait() error {
	if t.FailFast {
		return disconnected{t.disconnectCause()}
	}
	return ErrQueueFull
}

// finish is called when an append or a batch has its result. It sends the next request before it wakes the callers, so
// that the server does not wait for them.
func (s *streams) finish(c *Call, err error) {
	s.lock()
	q, b := c.place.queue, c.batch
	if q == nil { // it is a lone append, or abandoned
		s.removeLone(c, c.succeeded(err))
		s.mu.Unlock()
		if b == nil {
			c.wake(err)
		}
		return
	}
	stream, misplaced := q.name, q.noteResult(c, err)
	q.deactivate(c)
	q.failure = nil
	if err != nil {
		q.failure = c.lastFailure()
	}
	again := false
	if b == nil {
		q.leave(c)
	} else {
		again = q.resolve(b, err)
	}
	q.sendAndUnlock()
	if misplaced {
		s.t.Logger.Warn("appends with Any were stored after later ones, because another writer has appended to the stream",
			slog.String("stream", stream))
	}
	switch {
	case b == nil:
		c.wake(err)
	case !again:
		b.wakeAndRecycle(err)
	}
}

// succeeded reports whether an append or a batch that has ended with err is stored.
func (c *Call) succeeded(err error) bool { return err == nil && c.Completed.Result == messages.Success }

// remove takes an abandoned append out of its queue. The other appends of its batch go on.
func (s *streams) remove(c *Call) {
	s.mu.Lock()
	q := c.place.queue
	if q == nil {
		s.removeLone(c, false)
		s.mu.Unlock()
		return
	}
	if b := c.place.batch; b != nil {
		b.drop(c)
		q.leave(c)
		if b.members.empty() {
			s.mu.Unlock()
			_ = b.call.cancel() // it calls remove for the batch
			return
		}
		q.keepOrderBehind(&b.call)
		q.sendAndUnlock()
		return
	}
	if c.place.list == &q.active {
		q.deactivate(c)
		q.pipeline.forgetEnd()
		q.failure = cmp.Or(c.lastFailure(), q.failure)
	} else {
		q.stopWaiting(c)
	}
	q.leave(c)
	q.sendAndUnlock()
}

// beforeRetry is called before an append or a batch gets another attempt. It settles the async appends of a batch whose
// contexts have ended. The others may now have to wait for long, so their contexts are watched. It returns how many
// appends the request has left.
func (s *streams) beforeRetry(c *Call) (appends int) {
	var expired []*Call
	s.mu.Lock()
	if q := c.place.queue; q != nil {
		watchContexts(&q.waiting)
	}
	if c.batch == nil {
		appends = 1
	} else {
		watchContexts(&c.batch.members)
		for m := range c.batch.members.all {
			if m.expired() {
				expired = append(expired, m)
			} else {
				appends++
			}
		}
	}
	s.mu.Unlock()
	for _, m := range expired {
		m.expire()
	}
	return appends
}

// watchContexts calls watchContext for the appends of a list, also for those in its batches.
func watchContexts(l *appendList) {
	for c := range l.all {
		if c.batch != nil {
			watchContexts(&c.batch.members)
		}
		c.watchContext()
	}
}

// connected is called before the transport begins to use a new connection.
func (s *streams) connected(roundTrip time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disconnected, s.replyTime = false, replyTime{estimate: roundTrip}
	s.countWaiting()
}

// connectionLost is called when the transport has lost its connection. The appends may now wait for a long time.
func (s *streams) connectionLost() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disconnected = true
	s.countWaiting()
	for _, q := range s.queues {
		watchContexts(&q.waiting)
		for c := range q.active.all {
			if c.batch != nil {
				watchContexts(&c.batch.members)
			}
		}
	}
}

// countWaiting makes Transport.waiting count each append while there is no connection. Transport.queue counts only one
// for each active request.
func (s *streams) countWaiting() {
	var n int64
	if s.disconnected {
		n = s.appends - s.requests
	}
	if n != s.counted {
		s.t.waiting.n.Add(n - s.counted)
		s.counted = n
	}
}

// queueOf returns the queue with this name, and creates it if necessary.
func (s *streams) queueOf(name string) *streamQueue {
	q := s.queues[name]
	if q != nil {
		return q
	}
	if n := len(s.unused); n > 0 {
		q, s.unused = s.unused[n-1], s.unused[:n-1]
	} else {
		q = &streamQueue{s: s}
	}
	q.name, q.gathered, q.returning, q.failure = name, false, 0, nil
	q.pipeline = pipeline{last: unknownNumber, end: unknownNumber}
	s.queues[name] = q
	return q
}

// release removes a queue if it is idle. It keeps a queue that has gathered appends for a distant server,
// because the next appends would need two round trips to learn the same again.
func (s *streams) release(q *streamQueue) {
	if q.kept || q.sending || q.timerRuns || !q.active.empty() || !q.waiting.empty() {
		return
	}
	if !q.gathered || s.replyTime.estimate < pipelineFrom {
		delete(s.queues, q.name)
		q.name = ""
		s.unused = append(s.unused, q)
		return
	}
	q.kept = true
	if len(s.kept) < maxKept {
		s.kept = append(s.kept, q)
		return
	}
	oldest := s.kept[0]
	s.kept[copy(s.kept, s.kept[1:])] = q
	oldest.kept, oldest.gathered = false, false
	s.release(oldest)
}
