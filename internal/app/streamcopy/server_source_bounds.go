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
	changed bool  // someone has written to the stream or its metadata since we scanned the global log
	next    int64 // the lowest event number written since our scan of the global log, or -1 if none
}

// Repeat is an event number that $all has more than once. A cluster before 23.10 can keep the first events of an append
// when its leader fails. They are in $all, but not in the stream, so the next append gets the same numbers.
type Repeat struct {
	position eventstore.Position // where the latest of the events with this number is in the global log
	id       uuid.UUID           // the ID of the latest of the events with this number
	shown    uuid.UUID           // the ID that a read of the stream returns for this number; Nil if none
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

	// Find the streams that were written to since our scan of the log, and mark them as changed. The reads above may
	// include those writes, but we copy only what the scan saw.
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
	switch {
	case errors.Is(err, eventstore.ErrStreamDeleted):
	case transport.IsDeniedByNode(err) && RulesOf(s.From.Metadata).MaxAge == 0:
		// We may not read the stream, but we can still copy it from the global log. Its events do not expire by age, so
		// its metadata is enough to tell us which of them are deleted.
	case errors.Is(err, eventstore.ErrAccessDenied):
		// Give up on this stream. If its events expire by age, we need the read to tell which are left. And if the
		// denial came from a proxy, it does not tell us what the server itself allows.
		s.fail("%w", err)
	case errors.As(err, new(*eventstore.ServerError)):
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

	// After a failover, the global log can hold two events with the same number. Ask the stream which one counts.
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
	// A new event has reused an event number that we saw in the global log. So the events that we saw from that number
	// on never made it into the stream, because a failover interrupted their append. Don't copy them.
	case a.next >= 0 && a.next <= from.Last:
		from.Last = a.next - 1
		from.LastID = uuid.Nil
	case !a.known: // we could not read the stream, so there is nothing to correct with
	case !a.found && (from.Soft || a.changed): // reading a soft-deleted stream does not tell us where it ended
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
	// The stream has changed since we scanned the global log, and may have been truncated. Start no later than where it
	// began during the scan (byRules). The log still has those events.
	case a.changed && !expires:
		s.First = min(s.First, byRules)
	case a.changed || !a.known || from.Last < 0:
	case s.First < from.FirstByRules():
		// The source returned events that its retention settings should hide, so it is ignoring those settings. Ignore
		// them in the copy too. Servers before 4.0 behave this way if a setting exceeds 32 bits.
		from.Soft = false
		from.Ignored = true
		from.Metadata = withoutRetention(from.Metadata) // or the target would obey them and hide those events
	case from.Soft && a.found && RulesOf(from.Metadata).TruncateBefore == streammeta.Deleted32:
		// The stream is not deleted: it is just truncated at MaxInt32, which old servers use as their "deleted" marker.
		// Truncate one event later, so that an old target does not mistake the copy for a deleted stream.
		from.Soft = false
		from.Metadata = streammeta.WithTruncateBefore(from.Metadata, streammeta.Deleted32+1)
	}

	if s.First < from.RunStart {
		s.fail("event %d is missing from the source's $all, but earlier events are present; "+
			"if a scavenge removed it, truncate the stream before %d",
			from.RunStart-1, from.RunStart)
	}
}
