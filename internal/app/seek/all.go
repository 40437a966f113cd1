package seek

import (
	"context"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
)

// longStream is the event number from which a binary search of a stream is likely to be cheaper than scanning past its
// events. A scan of the log also reads this many events before it first tries to skip ahead.
const longStream = 1000

// searchAll returns the last event in the global log that was created before t, or nil. It scans backward from the end,
// because a read cannot start at an arbitrary offset, which rules out a binary search.
func (f Finder) searchAll(ctx context.Context, t time.Time) (*eventstore.ResolvedEvent, error) {
	if first, err := f.First(ctx, eventstore.AllStreams, eventstore.Start); first == nil || !first.Original().Created.Before(t) {
		return nil, err
	}

	from := eventstore.End
	examined, nextSkip := 0, longStream
	if f.Resume != (eventstore.Position{}) {
		from = eventstore.AfterPosition(f.Resume)
	}
reading:
	for {
		for e, err := range f.Client.ReadAll(ctx, from, f.options(eventstore.Backward(), eventstore.Borrowed())...) {
			if err != nil {
				return nil, err
			}
			event := e.Original()
			if event.Created.Before(t) {
				found := e.Clone()
				return &found, nil
			}

			examined++
			if examined == f.MaxEvents {
				return nil, &LimitError{Position: e.Position, Created: event.Created}
			}
			if examined < nextSkip || event.Number < longStream {
				continue
			}

			// Any event created at or after t is as good a start for the scan as the end of the log. This event belongs
			// to a long stream, so find the oldest such event there by binary search, and skip to its log position.
			// Only gRPC reports that position.
			nextSkip = 2 * examined // try ever more rarely, so that useless attempts stay a small part of the work
			if p, ok := f.oldestPosition(ctx, strings.Clone(event.Stream), event.Number, t); ok && p.Compare(e.Position) < 0 {
				from = eventstore.AfterPosition(p)
				continue reading
			}
		}
		return nil, nil
	}
}

// oldestPosition returns the log position of a stream's first event created at or after t, searching up to event number
// last. It ignores read errors, which only cost a shortcut: the stream may be deleted, or the user may lack access.
func (f Finder) oldestPosition(ctx context.Context, stream string, last int64, t time.Time) (p eventstore.Position, ok bool) {
	// An event written in a transaction has a position other than its commit's, and a read cannot start there.
	usable := func(e *eventstore.ResolvedEvent) bool {
		return e != nil && e.Position.Commit > 0 && e.Position.Commit == e.Position.Prepare
	}
	if e, _ := f.First(ctx, stream, eventstore.At(last)); !usable(e) {
		return p, false
	}
	if _, e, _ := f.bisect(ctx, stream, 0, last, t); usable(e) {
		return e.Position, true
	}
	return p, false
}
