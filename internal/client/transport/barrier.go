package transport

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/messages"
)

// Probe is a Ping that does not wait for earlier appends.
type Probe struct{}

// Command implements messages.Request.
func (Probe) Command() messages.Command { return messages.Ping }

// AppendTo implements messages.Request.
func (Probe) AppendTo(b []byte) ([]byte, error) { return b, nil }

// waitForEarlierAppends keeps c from overtaking appends that were started before it, since servers can reorder
// requests. For example, deleting a stream first waits for the pending appends to that stream to complete. Reads never
// wait.
func (c *Call) waitForEarlierAppends(ctx context.Context) error {
	switch c.request.(type) {
	case Probe, *emptyAppend:
		return nil
	}

	switch c.request.Command() {
	case messages.Ping:
		// A ping must reach the server after all earlier appends, as Ping promises. TCP keeps requests in order, so we
		// wait only until the appends are sent. gRPC does not, so there we wait for their replies.
		return c.t.streams.waitFor(ctx, "", c.t.Protocol().Ordered)
	case messages.DeleteStream, messages.TransactionCommit, messages.WriteEvents:
		return c.t.WaitForAppends(ctx, cmp.Or(c.Stream, messages.StreamOf(c.request)))
	}
	return nil
}

// WaitForAppends waits until the appends to a stream that are pending now have their results. The name "" stands for
// all streams.
func (t *Transport) WaitForAppends(ctx context.Context, stream string) error {
	return t.streams.waitFor(ctx, queueName(stream), false)
}

// waitFor blocks until the appends that are now queued for a stream have completed. An empty name means all streams. If
// sentOnly is true, an append need only have been sent, unless we expect that we may have to resend it.
//
// While the client is disconnected, waitFor fails if Config.FailFast is set or Config.MaxWaiting calls already wait.
func (s *streams) waitFor(ctx context.Context, name string, sentOnly bool) error {
	t := s.t
	last := t.sequence.Load()
	names := []string{name}
	if name == "" {
		s.mu.Lock()
		names = slices.Collect(maps.Keys(s.queues))
		s.mu.Unlock()
	}

	counted := false
	for len(names) > 0 {
		changed, _ := s.nextChange(names[0], last, sentOnly)
		if changed == nil {
			names = names[1:]
			continue
		}

		if !counted && t.live.Load() == nil && t.running.Err() == nil {
			if t.FailFast || !t.waiting.enter(false) {
				return t.cannotWait()
			}
			counted = true
			defer t.waiting.leave()
		}

		select {
		case <-changed:
		case <-ctx.Done():
			_, cause := s.nextChange(names[0], last, sentOnly)
			return pause.ContextError(ctx, cmp.Or(cause, t.disconnectCause()))
		}
	}
	return nil
}

// nextChange returns nil if a stream's appends up to sequence number last have completed. With sentOnly, it is
// usually enough that they were sent. Until then, it returns a channel that is closed when it is time to check again.
func (s *streams) nextChange(name string, last uint64, sentOnly bool) (changed <-chan struct{}, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	q := s.queues[name]
	if q == nil {
		return nil, nil
	}
	isSubmitting := q.submitting != 0 && q.submitting <= last
	// IsPast ignores sentOnly while the queue is pipelining or retrying, and waits for replies. An append that was sent
	// may then have to be sent again, because the server can reject it for overtaking the append before it.
	if q.IsPast(last, sentOnly) && !isSubmitting {
		return nil, nil
	}

	if q.changed == nil {
		q.changed = make(chan struct{})
	}
	return q.changed, q.failure // failure is the error that is delaying the appends, if any
}
