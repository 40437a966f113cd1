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
		// Wait for earlier appends, because Ping promises not to overtake them. Over TCP, it is enough that they were
		// sent. gRPC can reorder requests, so there we wait for their replies.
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

// waitFor blocks until the appends now queued for the named stream, or for all streams if name is "", have completed.
// With sentOnly, it waits only until they are sent, except for appends that may well need a resend.
//
// Without a connection, it may fail instead of waiting, as Config.FailFast and Config.MaxWaiting dictate.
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
			if t.FailFast || !t.Limits.Waiting.Enter(false) {
				return t.cannotWait()
			}
			counted = true
			defer t.Limits.Waiting.Leave()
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

// nextChange returns a channel that is closed when the stream's queue of appends next changes. It returns nil if the
// wait is over: all appends up to sequence number last have completed or, with sentOnly, need no more sending.
func (s *streams) nextChange(name string, last uint64, sentOnly bool) (changed <-chan struct{}, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	q := s.queues[name]
	if q == nil {
		return nil, nil
	}
	isSubmitting := q.submitting != 0 && q.submitting <= last
	// Stop waiting once the queue is done with these appends. A pipelined or retried append is not done just because it
	// was sent. It may arrive out of order and be rejected, and then we must resend it.
	if q.IsPast(last, sentOnly) && !isSubmitting {
		return nil, nil
	}

	if q.changed == nil {
		q.changed = make(chan struct{})
	}
	return q.changed, q.failure // failure is the error that is delaying the appends, if any
}
