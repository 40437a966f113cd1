package streamcopy

import (
	"bytes"
	"context"
	"errors"

	"github.com/goeventstore/eventstore"
)

const (
	// windowSize is how many bytes of events wait to be written. The more there are, the more events share an append.
	windowSize = 32 << 20
	// maxAppendSize is how many bytes one append has, if it has more than one event. Some storages limit an append.
	maxAppendSize = 200_000
	// overhead is what an event takes in addition to its type, data and metadata.
	overhead = 128
)

// Batch returns as many of the first events as fit into one append, and at least one.
func Batch(events []eventstore.EventData) []eventstore.EventData { return batch(events, maxAppendSize) }

func batch(events []eventstore.EventData, appendSize int) []eventstore.EventData {
	size := 0
	for i := range events {
		size += weight(&events[i])
		if size > appendSize && i > 0 {
			return events[:i]
		}
	}
	return events
}

// weight returns at least what an event takes in an append.
func weight(e *eventstore.EventData) int {
	return len(e.Data) + len(e.Metadata) + 2*len(e.Type) + overhead
}

// writer has the events that wait to be written.
type writer struct {
	pipeline
	deletion

	waiting []*Stream // those with events to write
	size    int       // of these events
}

// writeAll stores what events passes to write and remove, and then the deletes that the source has no place for.
func (t *ServerSink) writeAll(ctx context.Context, p *Plan, events func() error) error {
	t.chain, t.confirmed, t.latest = nil, queue{}, nil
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
	return each(ctx, p.Round, func(ctx context.Context, s *Stream) error {
		if s.failed() || !s.deletes {
			return nil
		}
		return p.tolerate(s, t.delete(ctx, s))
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
		ID: e.ID, Type: e.Type, JSON: e.JSON, Data: bytes.Clone(e.Data), Metadata: bytes.Clone(e.Metadata),
	})
	t.size += sizeOf(e).total() + overhead
	if t.size < windowSize {
		return nil
	}
	return t.writeWaiting(ctx, p)
}

func (t *ServerSink) writeWaiting(ctx context.Context, p *Plan) error {
	streams := t.waiting
	t.waiting, t.size = t.waiting[:0], 0
	return each(ctx, streams, func(ctx context.Context, s *Stream) error {
		events, first := s.waiting, s.Stored+1-int64(len(s.waiting))
		s.waiting = nil
		if t.keepsOrder { // then only one stream waits
			return t.pipeAll(ctx, p, s, first, events)
		}
		return p.tolerate(s, t.appendAll(ctx, p, s.Name, first, events))
	})
}

// Remove implements [Sink].
func (t *ServerSink) Remove(ctx context.Context, p *Plan, s *Stream) error {
	s.deletes = p.Unordered
	if s.deletes { // writeAll does it
		return nil
	}
	if err := t.writeWaiting(ctx, p); err != nil {
		return err
	}
	return t.deleteInOrder(ctx, p, s)
}

// appendAll stores events with the numbers from first on.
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

// append stores a batch. Another run or a program may have stored its first events since the sink was read. A server
// accepts a repeated append only if it has all of its events, so after a conflict append sends each half on its own.
func (t *ServerSink) append(ctx context.Context, name string, first int64, events []eventstore.EventData) error {
	limited, cancel := context.WithTimeout(ctx, Patience)
	_, err := t.Client.Append(limited, name, eventstore.ExpectedVersion(first-1), events, t.CallOptions())
	cancel()
	if !errors.Is(err, eventstore.ErrWrongExpectedVersion) || len(events) == 1 {
		return err
	}
	half := len(events) / 2
	if err := t.append(ctx, name, first, events[:half]); err != nil {
		return err
	}
	return t.append(ctx, name, first+int64(half), events[half:])
}
