package streamcopy

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// A scan of the global log, $all, cannot tell which events of a stream are readable. The log includes truncated and
// expired events, and leftovers of incomplete appends. On some servers it also lacks events written in transactions. So
// after the scan, we read each changed stream directly.

// streamBounds is the result of reading a stream directly from the source, shortly after the log was scanned.
type streamBounds struct {
	known   bool  // the user may read the stream, and it is not hard-deleted
	found   bool  // the stream is not soft-deleted
	first   int64 // the first event that can be read, or one beyond the last
	last    int64 // -1 if the server does not say it
	lastID  uuid.UUID
	changed bool  // the stream or its metadata was written to after the scan
	next    int64 // the lowest event number written after the scan, or -1
}

// Repeat is an event number that $all has more than once. A cluster before 23.10 can keep the first events of an append
// when its leader fails. They are in $all, but not in the stream, so the next append gets the same numbers.
type Repeat struct {
	position eventstore.Position // the position of the last event with this number
	id       uuid.UUID           // the ID of that last event
	shown    uuid.UUID           // the ID of the event that reading the stream returns, or Nil if it is hidden
}

func (s *Stream) addRepeat(r *eventstore.ResolvedEvent) {
	if s.Repeats == nil {
		s.Repeats = make(map[int64]*Repeat)
	}
	s.Repeats[r.Event.Number] = &Repeat{position: r.Position, id: r.Event.ID}
	if r.Event.Number == s.From.Last {
		s.From.LastID = r.Event.ID
	}
}

// has reports whether an event from the log really belongs to the stream, and is not left over from a failed append.
func (s *Stream) has(r *eventstore.ResolvedEvent) bool {
	repeat := s.Repeats[r.Event.Number]
	if repeat == nil {
		return r.Event.Number <= s.From.Last
	}
	return repeat.IsShown(r.Event.ID, r.Position)
}

// IsShown reports whether one of the events with this number is the one that the stream has.
func (r *Repeat) IsShown(id uuid.UUID, position eventstore.Position) bool {
	if r.shown == uuid.Nil || r.shown == r.id {
		return position == r.position
	}
	return id == r.shown
}

// readAllBounds finds the first and last readable event of each stream that has changed in the source.
func (f *ServerSource) readAllBounds(ctx context.Context, p *Plan) error {
	if len(p.Round) == 0 {
		return nil
	}

	step := p.Progress.Begin("reading the streams of the source")
	step.Total.Store(int64(len(p.Round)))
	bounds := make([]streamBounds, len(p.Round))
	err := EachIndex(ctx, len(p.Round), func(ctx context.Context, i int) error {
		defer step.Done.Add(1)
		step.Events.Add(1)
		return f.readBounds(ctx, p.Round[i], &bounds[i])
	})
	if err != nil {
		return err
	}

	// Programs keep writing. Scan the rest of the log to find the streams that have changed since the first scan.
	later, err := f.nextRange(ctx, f.part)
	if err != nil {
		return err
	}
	err = f.scan(ctx, later, &p.Select, nil, func(r *eventstore.ResolvedEvent) error {
		name, isMetadata := StreamOf(r.Event)
		if s := p.ByName[name]; s != nil && s.InRound {
			a := &bounds[s.index]
			a.changed = true
			if !isMetadata && (a.next < 0 || r.Event.Number < a.next) {
				a.next = r.Event.Number
			}
		}
		return nil
	})

	for i, s := range p.Round {
		s.correctLast(&bounds[i])
		s.determineFirst(&bounds[i])
	}
	return err
}

// readBounds finds the first and last readable event of one stream, by reading it from the source.
func (f *ServerSource) readBounds(ctx context.Context, s *Stream, a *streamBounds) error {
	*a = streamBounds{first: s.From.Last + 1, last: -1, next: -1}
	if s.From.Hard {
		return nil
	}

	err := f.readEnds(ctx, s, a)
	var rejected *eventstore.ServerError
	switch {
	case errors.Is(err, eventstore.ErrStreamDeleted):
	// We lack permission to read this stream directly, but have already seen its events and metadata in the global log.
	// That is enough to work out which events to copy, as long as none of them can expire by age.
	case transport.IsDeniedByNode(err) && RulesOf(s.From.Metadata).MaxAge == 0:
	case errors.Is(err, eventstore.ErrAccessDenied):
		s.fail("%w", err)
	case errors.As(err, &rejected):
		s.fail("the source cannot read the stream (check its metadata): %w", err)
	default:
		a.known = true
		return err
	}
	return nil
}

// readEnds reads the last and the first event of a stream, and any event whose number appears twice in the log.
func (f *ServerSource) readEnds(ctx context.Context, s *Stream, a *streamBounds) error {
	read := func(from eventstore.Checkpoint, opts ...eventstore.ReadOption) (eventstore.Page, error) {
		return readWithTimeout(ctx, func(ctx context.Context) (eventstore.Page, error) {
			page, err := f.Client.ReadPage(ctx, s.Name, from, 1, append(opts, f.CallOptions(), eventstore.RawLinks())...)
			a.found = a.found || err == nil
			return page, err
		})
	}

	end, err := read(eventstore.End, eventstore.Backward())
	a.last = end.Last
	if err != nil || len(end.Events) == 0 { // if the last event is hidden, so are all earlier events
		return err
	}

	a.lastID = end.Events[0].Event.ID
	a.first = 0
	if s.From.Version != eventstore.NoStream || s.From.RunStart > 0 {
		start, err := read(eventstore.Start)
		a.first = s.From.Last + 1
		if len(start.Events) > 0 {
			a.first = start.Events[0].Event.Number
		} else if err == nil && !start.End {
			err = f.read(ctx, s.Name, start.Next, eventstore.End, func(r *eventstore.ResolvedEvent) error {
				a.first = r.Event.Number
				return errStopReading
			})
		}
		if err != nil {
			return err
		}
	}

	for number, repeat := range s.Repeats {
		page, err := read(eventstore.At(number))
		if err != nil {
			return err
		}
		if len(page.Events) > 0 && page.Events[0].Event.Number == number {
			repeat.shown = page.Events[0].Event.ID
		}
	}
	return nil
}

// correctLast corrects the last event that the log showed for a stream, using the result of reading the stream itself.
func (s *Stream) correctLast(a *streamBounds) {
	from := &s.From
	confirmsLast := a.last == from.Last && a.lastID != uuid.Nil
	switch {
	// A new event has reused a number that we saw in $all. So the old events from that number on never became part of
	// the stream: they are left over from an incomplete append.
	case a.next >= 0 && a.next <= from.Last:
		from.Last = a.next - 1
		from.LastID = uuid.Nil
	case !a.known: // in these three cases, the read tells nothing about the last event
	case !a.found && (from.Soft || a.changed):
	case a.last < 0 && a.found:
	case a.last > from.Last && a.next != from.Last+1:
		// See docs/maintainers/protocol.md, "Faults that lose events".
		s.fail("event %d is missing from the source's $all; if a rerun reports the same, upgrade the server", from.Last+1)
	case a.last < from.Last || confirmsLast:
		from.Last = a.last
		from.LastID = a.lastID
	}
	from.RunStart = min(from.RunStart, from.Last+1)
}

// determineFirst determines the first readable event of a stream, from its metadata and the result of reading it.
func (s *Stream) determineFirst(a *streamBounds) {
	from := &s.From
	byRules, expires := from.first(), RulesOf(from.Metadata).MaxAge > 0
	s.First = min(a.first, from.Last+1)

	switch {
	case !a.known && !expires:
		s.First = byRules
	case a.changed && from.Soft:
		s.First = byRules
	// The stream changed after we scanned the source's log, so its oldest events may have just been deleted. We copy
	// the stream as it was during the scan, so those events must still be copied.
	case a.changed && !expires:
		s.First = min(s.First, byRules)
	case a.changed || !a.known || from.Last < 0:
	// The source shows events that its metadata should hide. For example, a server before 4.0 ignores numbers of more
	// than 32 bits.
	case s.First < from.FirstByRules():
		from.Soft = false
		from.Ignored = true
		from.Metadata = withoutRetention(from.Metadata)
	case from.Soft && a.found && RulesOf(from.Metadata).TruncateBefore == streammeta.Deleted32:
		// Before 4.0 this number marks a soft delete, but this source treats it as an ordinary truncation point. Use
		// the next number, which no server takes for a delete.
		from.Soft = false
		from.Metadata = streammeta.WithTruncateBefore(from.Metadata, streammeta.Deleted32+1)
	}

	if s.First < from.RunStart {
		s.fail("event %d is missing from the source's $all, but earlier events are present; "+
			"if a scavenge removed it, truncate the stream before %d",
			from.RunStart-1, from.RunStart)
	}
}
