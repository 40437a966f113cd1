package streamcopy

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// The server's global log, $all, does not show exactly what a stream contains. For example, it still has events that
// were truncated or have expired. So after scanning the log, we read each changed stream to learn where it really
// starts and ends.

// streamBounds records where a stream on the source server starts and ends, according to a read of that stream.
type streamBounds struct {
	known   bool  // we could read the stream; false if access was denied or it is permanently deleted
	found   bool  // the server found the stream; false if it is soft-deleted or never existed
	first   int64 // the number of the oldest event that can be read; past the end if there is none
	last    int64 // the number of the newest event, or -1 if the server did not report it
	lastID  uuid.UUID
	changed bool  // somebody wrote to the stream or its metadata after we read the server's global log
	next    int64 // the lowest event number written after the scan, or -1
}

// Repeat is an event number that $all has more than once. A cluster before 23.10 can keep the first events of an append
// when its leader fails. They are in $all, but not in the stream, so the next append gets the same numbers.
type Repeat struct {
	position eventstore.Position // the position of the last event with this number
	id       uuid.UUID           // the ID of that last event
	shown    uuid.UUID           // the ID that the stream itself has at this number; Nil if deleted or expired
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

// has reports whether an event from the global log is part of the stream. If the cluster's leader fails during an
// append, the log can keep events that never reached their stream.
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

	// Applications may have written to the source server while we were reading it. Find the streams that they changed.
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
	case transport.IsDeniedByNode(err) && RulesOf(s.From.Metadata).MaxAge == 0:
		// We are not allowed to read this stream directly, but can still copy it. Our earlier scan of the server's
		// global log saw its events and metadata, which is enough to work out where it starts and ends.
	case errors.Is(err, eventstore.ErrAccessDenied):
		s.fail("%w", err) // a proxy denied the read, or we need the read to tell which events have expired by age
	case errors.As(err, &rejected):
		s.fail("the source cannot read the stream (check its metadata): %w", err)
	default:
		a.known = true
		return err
	}
	return nil
}

// readEnds reads a stream's newest and oldest events, to find out where it starts and ends.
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
	if err != nil || len(end.Events) == 0 { // events are removed oldest first, so if the newest is gone, all are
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

	// After a failover, the global log can hold two events with the same number. Ask which one the stream has.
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

// correctLast fixes our record of where a stream ends. That record came from the global log, which can contain events
// from an interrupted append that never reached the stream.
func (s *Stream) correctLast(a *streamBounds) {
	from := &s.From
	confirmsLast := a.last == from.Last && a.lastID != uuid.Nil
	switch {
	// The server has given a new event a number that we had already seen. So the append that first used this number
	// never completed, and its events must not be copied.
	case a.next >= 0 && a.next <= from.Last:
		from.Last = a.next - 1
		from.LastID = uuid.Nil
	case !a.known: // the stream could not be read, so keep the last event number that we have
	case !a.found && (from.Soft || a.changed): // a soft-deleted stream does not reveal where it ended
	case a.last < 0 && a.found: // the server did not report the last event number
	case a.last > from.Last && a.next != from.Last+1:
		// The stream has an event that the global log left out, which is a known bug in some server versions. See
		// docs/maintainers/protocol.md, "Faults that lose events".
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
	// The stream's oldest events may have been truncated since we scanned the global log. The log still has them, so
	// copy the stream as it was at the time of the scan.
	case a.changed && !expires:
		s.First = min(s.First, byRules)
	case a.changed || !a.known || from.Last < 0:
	case s.First < from.FirstByRules():
		// The source still serves events that the stream's retention settings should hide. For example, servers before
		// 4.0 ignore a setting that does not fit in 32 bits.
		from.Soft = false
		from.Ignored = true
		from.Metadata = withoutRetention(from.Metadata) // so that the target serves the same events as the source
	case from.Soft && a.found && RulesOf(from.Metadata).TruncateBefore == streammeta.Deleted32:
		// Old servers mark a stream as deleted by truncating it at MaxInt32, but this stream is merely truncated there.
		// Add one, so that the target cannot mistake it for a deleted stream.
		from.Soft = false
		from.Metadata = streammeta.WithTruncateBefore(from.Metadata, streammeta.Deleted32+1)
	}

	if s.First < from.RunStart {
		s.fail("event %d is missing from the source's $all, but earlier events are present; "+
			"if a scavenge removed it, truncate the stream before %d",
			from.RunStart-1, from.RunStart)
	}
}
