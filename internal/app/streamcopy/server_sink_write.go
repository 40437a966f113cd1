package streamcopy

import (
	"bytes"
	"context"
	"errors"

	"github.com/goeventstore/eventstore"
)

const (
	// windowSize is how many bytes of events are buffered before writing. A larger buffer allows larger batches.
	windowSize = 32 << 20
	// maxAppendSize limits the bytes of an append with several events, because some storages reject large appends.
	maxAppendSize = 200_000
	// overhead is the size in bytes assumed for an event in addition to its type, data and metadata.
	overhead = 128
)

// Batch returns as many of the first events as fit into one append, and at least one.
func Batch(events []eventstore.EventData) []eventstore.EventData { return batch(events, maxAppendSize) }

func batch(events []eventstore.EventData, appendSize int) []eventstore.EventData {
	size := 0
	for i := range events {
		size += appendBytes(&events[i])
		if size > appendSize && i > 0 {
			return events[:i]
		}
	}
	return events
}

// appendBytes returns an upper bound for the bytes that an event takes in an append.
func appendBytes(e *eventstore.EventData) int {
	return len(e.Data) + len(e.Metadata) + 2*len(e.Type) + overhead
}

// writer buffers the events that are to be written to a server.
type writer struct {
	pipeline
	deletion

	waiting []*Stream // the streams that have buffered events
	size    int       // the total bytes of the buffered events
}

// writeAll brings the target up to date by appending events and deleting streams. It waits for every write to finish.
func (t *ServerSink) writeAll(ctx context.Context, p *Plan, events func() error) error {
	t.chain = nil
	t.confirmed = appendQueue{}
	t.latest = nil
	if err := t.findDeletedTB(ctx, p); err != nil {
		return err
	}

	if err := events(); err != nil {
		return err
	}
	if err := t.writeWaiting(ctx, p); err != nil {
		return err
	}
	if err := t.drain(ctx, p); err != nil {
		return err
	}

	// Now that all events are written, carry out the stream deletions that are still pending.
	return each(ctx, p.Round, func(ctx context.Context, s *Stream) error {
		if s.failed() || !s.deletes {
			return nil
		}
		return p.handleWriteError(s, t.delete(ctx, s))
	})
}

// Write implements [Sink].
func (t *ServerSink) Write(ctx context.Context, p *Plan, s *Stream, e *eventstore.Event) error {
	if len(s.waiting) == 0 && !p.Unordered {
		if err := t.writeWaiting(ctx, p); err != nil {
			return err
		}
	}

	if len(s.waiting) == 0 {
		t.waiting = append(t.waiting, s)
	}
	s.waiting = append(s.waiting, eventstore.EventData{
		ID:       e.ID,
		Type:     e.Type,
		JSON:     e.JSON,
		Data:     bytes.Clone(e.Data),
		Metadata: bytes.Clone(e.Metadata),
	})

	t.size += sizeOf(e).total() + overhead
	if t.size < windowSize {
		return nil
	}
	return t.writeWaiting(ctx, p)
}

func (t *ServerSink) writeWaiting(ctx context.Context, p *Plan) error {
	streams := t.waiting
	t.waiting = t.waiting[:0]
	t.size = 0

	return each(ctx, streams, func(ctx context.Context, s *Stream) error {
		events, first := s.waiting, s.Stored+1-int64(len(s.waiting))
		s.waiting = nil
		// pipeAll must not run concurrently. That is safe here, because an ordered copy buffers one stream at a time.
		if t.keepsOrder {
			return t.pipeAll(ctx, p, s, first, events)
		}
		return p.handleWriteError(s, t.appendAll(ctx, p, s.Name, first, events))
	})
}

// Remove implements [Sink].
func (t *ServerSink) Remove(ctx context.Context, p *Plan, s *Stream) error {
	s.deletes = p.Unordered
	// In an unordered copy, put off the delete until the end. Some of the stream's events may not be written yet.
	if s.deletes {
		return nil
	}
	if err := t.writeWaiting(ctx, p); err != nil {
		return err
	}
	return t.deleteInOrder(ctx, p, s)
}

// appendAll writes consecutive events of one stream in batches. first is the number of the first event.
func (t *ServerSink) appendAll(ctx context.Context, p *Plan, name string, first int64, events []eventstore.EventData) error {
	for step := p.Progress.Step(); len(events) > 0; {
		batch := batch(events, t.appendSize)
		if err := t.append(ctx, name, first, batch); err != nil {
			return err
		}
		step.Events.Add(int64(len(batch)))
		step.Done.Add(int64(len(batch)))
		first, events = first+int64(len(batch)), events[len(batch):]
	}
	return nil
}

// append writes one batch of events, and tolerates that some of them are stored already.
func (t *ServerSink) append(ctx context.Context, name string, first int64, events []eventstore.EventData) error {
	limited, cancel := context.WithTimeout(ctx, CallTimeout)
	_, err := t.Client.Append(limited, name, eventstore.ExpectedVersion(first-1), events, t.CallOptions())
	cancel()
	if !errors.Is(err, eventstore.ErrWrongExpectedVersion) || len(events) == 1 {
		return err
	}

	// Another writer may have stored part of this batch already. The server accepts a batch that is all duplicates, but
	// not a mix of old and new events, so retry in halves.
	half := len(events) / 2
	if err := t.append(ctx, name, first, events[:half]); err != nil {
		return err
	}
	return t.append(ctx, name, first+int64(half), events[half:])
}
