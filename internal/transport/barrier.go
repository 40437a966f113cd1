package transport

import (
	"cmp"
	"context"
	"slices"

	"github.com/goeventstore/eventstore/internal/pause"
	"github.com/goeventstore/eventstore/messages"
)

// barrier keeps a call behind the appends that were made before it. streams.mu guards it.
type barrier struct {
	sequence uint64        // of the last call before it
	sentOnly bool          // it is enough that the appends are sent
	queues   int           // how many queues still have such appends
	open     chan struct{} // closed by the last of these queues
}

// Probe is a Ping that does not wait for earlier appends.
type Probe struct{}

// Command implements messages.Request.
func (Probe) Command() messages.Command { return messages.Ping }

// AppendTo implements messages.Request.
func (Probe) AppendTo(b []byte) ([]byte, error) { return b, nil }

// stayBehindAppends waits until a call that is not an append cannot overtake earlier appends. A change waits for their
// results, because servers can reorder requests. A Ping only has to be sent after them.
func (c *Call) stayBehindAppends(ctx context.Context) error {
	switch c.request.Command() {
	case messages.Ping:
		if _, probe := c.request.(Probe); probe {
			return nil
		}
		return c.t.streams.waitFor(ctx, "", true)
	case messages.DeleteStream, messages.TransactionCommit, messages.WriteEvents:
		name := queueName(cmp.Or(c.Stream, messages.StreamOf(c.request)))
		defer c.t.streams.forgetEnd(name)
		return c.t.streams.waitFor(ctx, name, false)
	}
	return nil
}

// WaitForAppends waits until the appends to a stream that are pending now have their results. The name "" stands for
// all streams.
func (t *Transport) WaitForAppends(ctx context.Context, stream string) error {
	return t.streams.waitFor(ctx, queueName(stream), false)
}

func (s *streams) waitFor(ctx context.Context, name string, sentOnly bool) error {
	b, queues := s.addBarrier(name, sentOnly)
	if len(queues) == 0 {
		return nil
	}
	t := s.t
	if t.live.Load() == nil && t.running.Err() == nil {
		if t.FailFast || !t.waiting.enter(false) {
			_ = s.removeBarrier(b, queues)
			return t.cannotWait()
		}
		defer t.waiting.leave()
	}
	for _, q := range queues { // waiting appends need not wait for further ones now
		s.mu.Lock()
		if slices.Contains(q.barriers, b) {
			q.pipeline.due = true
			q.sendAndUnlock()
		} else {
			s.mu.Unlock()
		}
	}
	select {
	case <-b.open:
		return nil
	case <-ctx.Done():
		return pause.ContextError(ctx, cmp.Or(s.removeBarrier(b, queues), t.disconnectCause()))
	}
}

// addBarrier adds a barrier to the queue with this name, or to all queues. It returns those that it must wait for.
func (s *streams) addBarrier(name string, sentOnly bool) (b *barrier, queues []*streamQueue) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if name != "" {
		s.queueLone(name)
	} else if !sentOnly {
		s.queueAllLone()
	}
	if s.appends == 0 {
		return nil, nil
	}
	b = &barrier{sequence: s.t.sequence.Load(), sentOnly: sentOnly, open: make(chan struct{})}
	s.each(name, func(q *streamQueue) {
		if q.sending || q.blocks(b) {
			q.barriers = append(q.barriers, b)
			queues = append(queues, q)
		}
	})
	b.queues = len(queues)
	return b, queues
}

// forgetEnd is called before a change of a stream that does not go through its queue.
func (s *streams) forgetEnd(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.each(name, func(q *streamQueue) { q.pipeline.forgetEnd() })
}

// each calls f for the queue with this name, or for all queues if the name is "". It is called with mu held.
func (s *streams) each(name string, f func(*streamQueue)) {
	if name == "" {
		for _, q := range s.queues {
			f(q)
		}
	} else if q := s.queues[name]; q != nil {
		f(q)
	}
}

// removeBarrier removes a barrier whose call has ended. It returns why an append before it is late, if that is known.
func (s *streams) removeBarrier(b *barrier, queues []*streamQueue) (cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range queues {
		if i := slices.Index(q.barriers, b); i >= 0 {
			q.barriers = slices.Delete(q.barriers, i, i+1)
			cause = cmp.Or(cause, q.lastFailure())
		}
	}
	return cause
}

// blocks reports whether the queue has an append that a barrier waits for. A pipelined request does not count as sent,
// because it may have to be sent again although nothing has failed.
func (q *streamQueue) blocks(b *barrier) bool {
	for c := q.active.head; c != nil && c.sequence <= b.sequence; c = c.place.next {
		if !b.sentOnly || c.place.pipelined {
			return true
		}
	}
	return !q.waiting.empty() && q.waiting.head.sequence <= b.sequence
}

// openBarriers removes the barriers that the queue does not block any more.
func (q *streamQueue) openBarriers() {
	if len(q.barriers) == 0 {
		return
	}
	q.barriers = slices.DeleteFunc(q.barriers, func(b *barrier) bool {
		if q.blocks(b) {
			return false
		}
		if b.queues--; b.queues == 0 {
			close(b.open)
		}
		return true
	})
}
