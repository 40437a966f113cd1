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
	changed bool  // is true if the stream or its metadata was written after we scanned $all for events to copy
	next    int64 // is the lowest event number written to the stream since we scanned $all, or -1 if none
}

// Repeat is an event number that $all has more than once. A cluster before 23.10 can keep the first events of an append
// when its leader fails. They are in $all, but not in the stream, so the next append gets the same numbers.
type Repeat struct {
	position eventstore.Position // is the position in $all of the newest event with the repeated number
	id       uuid.UUID           // is the ID of the newest event in $all with the repeated number
	shown    uuid.UUID           // is the ID of the event that the stream has at this number; Nil if deleted or expired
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

	// Scan the log entries written since our last scan. The reads above may already reflect those writes, which this
	// round does not copy, so mark the affected streams as changed.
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
		// We lack permission to read this stream, but our scan of the global log saw its events and metadata. That is
		// enough to copy it, because without a maximum age the metadata alone determines which events are still
		// visible.
	case errors.Is(err, eventstore.ErrAccessDenied):
		s.fail("%w", err) // the scan cannot replace this read if a proxy denied it, or if events expire by age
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

	// A failover can leave two events with one number in the global log. Read the stream to see which is the real
	// event.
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
	// An event written since our scan reuses a number that the scan saw. That happens only if a failover interrupted an
	// earlier append, whose events then stay in the global log but never become part of the stream. Do not copy them.
	case a.next >= 0 && a.next <= from.Last:
		from.Last = a.next - 1
		from.LastID = uuid.Nil
	case !a.known: // we could not read the stream, so keep the last event number from the scan of the global log
	case !a.found && (from.Soft || a.changed): // the stream is soft-deleted, so the read does not show where it ended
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
	// The stream was written after our scan of the global log, and may have been truncated then. The log still has the
	// truncated events, so start at byRules, the first event that was visible during the scan, if that is earlier.
	case a.changed && !expires:
		s.First = min(s.First, byRules)
	case a.changed || !a.known || from.Last < 0:
	case s.First < from.FirstByRules():
		// The source server returns events that the stream's retention settings should hide, so it must be ignoring the
		// settings, as servers before 4.0 do if a value exceeds 32 bits. Mark them as ignored, and the stream as not
		// deleted.
		from.Soft = false
		from.Ignored = true
		from.Metadata = withoutRetention(from.Metadata) // otherwise the target would hide events that the source shows
	case from.Soft && a.found && RulesOf(from.Metadata).TruncateBefore == streammeta.Deleted32:
		// Old servers treat "truncate before MaxInt32" as a soft delete. The source server does not, or our read would
		// not have found the stream. The target might, so add one to the value to keep it an ordinary truncation.
		from.Soft = false
		from.Metadata = streammeta.WithTruncateBefore(from.Metadata, streammeta.Deleted32+1)
	}

	if s.First < from.RunStart {
		s.fail("event %d is missing from the source's $all, but earlier events are present; "+
			"if a scavenge removed it, truncate the stream before %d",
			from.RunStart-1, from.RunStart)
	}
}
