package eventsrc

import (
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/eventtime"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Memory returns an in-memory storage, for tests and examples. Do not modify the events that you read from it, because
// they are the stored ones.
func Memory() Storage { return &memory{streams: make(map[string]*memoryStream)} }

type memory struct {
	mu      sync.Mutex // guards the streams and their fields
	streams map[string]*memoryStream
}

type memoryStream struct {
	first   int64 // the number of the first event that was not truncated
	events  []eventstore.ResolvedEvent
	changed chan struct{} // closed by the next append, to wake followers; nil if nobody waits
}

func (s *memoryStream) last() int64 { return s.first + int64(len(s.events)) - 1 }

func (m *memory) stream(name string) *memoryStream {
	s := m.streams[name]
	if s == nil {
		s = new(memoryStream)
		m.streams[name] = s
	}
	return s
}

func (m *memory) Append(
	ctx context.Context, name string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	if err := checkAppend(ctx, events); err != nil {
		return eventstore.WriteResult{}, err
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	s := m.stream(name)
	last := s.last()
	if expected != eventstore.Any && int64(expected) != last {
		if first := int64(expected) + 1; s.has(first, events) {
			return written(first, len(events)), nil
		}
		return eventstore.WriteResult{}, &eventstore.WrongExpectedVersionError{
			Stream:   name,
			Expected: expected,
			Actual:   eventstore.ExpectedVersion(last),
		}
	}
	return s.add(name, events), nil
}

func (m *memory) AppendStreams(ctx context.Context, appends []eventstore.StreamAppend) ([]eventstore.WriteResult, error) {
	for _, a := range appends {
		if err := checkAppend(ctx, a.Events); err != nil {
			return nil, err
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	results, err := engine.CheckVersions(appends, func(name string) int64 { return m.page(name, 0, 0).Last })
	if err != nil {
		return nil, err
	}

	for _, a := range appends {
		if len(a.Events) > 0 {
			m.stream(a.Stream).add(a.Stream, a.Events)
		}
	}
	return results, nil
}

func checkAppend(ctx context.Context, events []eventstore.EventData) error {
	if ctx.Err() != nil {
		return pause.ContextError(ctx, nil)
	}
	for i := range events {
		if err := events[i].Err(); err != nil {
			return err
		}
	}
	return nil
}

// add appends events to the stream, and wakes the subscribers that are waiting for them.
func (s *memoryStream) add(name string, events []eventstore.EventData) eventstore.WriteResult {
	first, now := s.last()+1, time.Now().UTC()
	for i, e := range events {
		s.events = append(s.events, newEvent(name, first+int64(i), e, now))
	}

	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
	return written(first, len(events))
}

// newEvent builds the stored form of an event. It copies the data, and generates an ID if there is none.
func newEvent(stream string, number int64, e eventstore.EventData, created time.Time) eventstore.ResolvedEvent {
	if e.ID == uuid.Nil {
		e.ID = uuid.New()
	}
	if written, isRecorded := eventtime.In(e.Metadata); isRecorded {
		created = written // or each typed reader would need a copy of the event
	}

	return eventstore.ResolvedEvent{Event: &eventstore.Event{
		Stream:   stream,
		Number:   number,
		ID:       e.ID,
		Type:     e.Type,
		JSON:     e.JSON,
		Data:     slices.Clone(e.Data),
		Metadata: slices.Clone(e.Metadata),
		Created:  created,
	}}
}

// has reports whether these events are already stored, starting at event number first. It compares their IDs.
func (s *memoryStream) has(first int64, events []eventstore.EventData) bool {
	i := first - s.first
	if len(events) == 0 || i < 0 || i+int64(len(events)) > int64(len(s.events)) {
		return false
	}
	return slices.EqualFunc(s.events[i:i+int64(len(events))], events, func(stored eventstore.ResolvedEvent, e eventstore.EventData) bool {
		return stored.Event.ID == e.ID && e.ID != uuid.Nil
	})
}

func written(first int64, count int) eventstore.WriteResult {
	return eventstore.WriteResult{First: eventstore.ExpectedVersion(first), Last: eventstore.ExpectedVersion(first + int64(count) - 1)}
}

func (m *memory) ReadPage(ctx context.Context, name string, from int64, count int) (eventstore.Page, error) {
	if ctx.Err() != nil {
		return eventstore.Page{Last: -1}, pause.ContextError(ctx, nil)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	page := m.page(name, from, count)
	page.Events = slices.Clone(page.Events) // the caller may sort or filter them
	return page, nil
}

// page returns up to count events of a stream. The caller must hold m.mu.
func (m *memory) page(name string, from int64, count int) eventstore.Page {
	s := m.streams[name]
	if s == nil {
		return eventstore.Page{Stream: name, End: true, Last: -1}
	}

	begin := min(max(from-s.first, 0), int64(len(s.events)))
	end := begin + min(int64(count), int64(len(s.events))-begin)
	return eventstore.Page{
		Stream: name,
		Events: slices.Clip(s.events[begin:end]),
		Next:   eventstore.At(s.first + end),
		End:    end == int64(len(s.events)),
		Last:   s.last(),
	}
}

func (m *memory) Follow(ctx context.Context, name string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for {
			events, changed := m.next(name, from)
			for _, e := range events {
				if ctx.Err() != nil {
					break
				}
				if !yield(e, nil) {
					return
				}
				from = e.Event.Number + 1
			}

			if len(events) > 0 && ctx.Err() == nil {
				continue
			}
			select {
			case <-ctx.Done():
				yield(eventstore.ResolvedEvent{}, pause.ContextError(ctx, nil))
				return
			case <-changed:
			}
		}
	}
}

// next returns a batch of events, starting at number from. If there are none yet, it returns a channel that the next
// append closes.
func (m *memory) next(name string, from int64) ([]eventstore.ResolvedEvent, <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if page := m.page(name, from, eventstore.MaxPageSize); len(page.Events) > 0 {
		return page.Events, nil
	}

	s := m.stream(name)
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return nil, s.changed
}

func (m *memory) TruncateBefore(ctx context.Context, name string, number int64) error {
	if ctx.Err() != nil {
		return pause.ContextError(ctx, nil)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.streams[name]; s != nil && number > s.first {
		n := min(number-s.first, int64(len(s.events)))
		s.events = slices.Clone(s.events[n:]) // copy, so that the deleted events can be garbage collected
		s.first += n
	}
	return nil
}
