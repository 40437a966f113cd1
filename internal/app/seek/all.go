package seek

import (
	"context"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
)

// longStream is the stream length at which a binary search is likely to become cheaper than a scan.
const longStream = 1000

// searchAll returns the last event in the global log that was created before t, or nil. It scans backward from the end,
// because a read cannot start at an arbitrary offset, which rules out a binary search.
func (f Finder) searchAll(ctx context.Context, t time.Time) (*eventstore.ResolvedEvent, error) {
	if first, err := f.First(ctx, eventstore.AllStreams, eventstore.Start); first == nil || !first.Original().Created.Before(t) {
		return nil, err
	}

	from := eventstore.End
	examined, nextSkip := 0, longStream // scan this many events before first trying to skip ahead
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

			// This event's stream is long, so try a shortcut: binary-search it for its first event at or after t.
			nextSkip = 2 * examined // try ever more rarely, so that useless attempts stay a small part of the work
			if p, ok := f.oldestPosition(ctx, strings.Clone(event.Stream), event.Number, t); ok && p.Compare(e.Position) < 0 {
				// We are scanning backward for an event older than t. Everything from p on is too new, so jump to p.
				from = eventstore.AfterPosition(p)
				continue reading
			}
		}
		return nil, nil
	}
}

// oldestPosition returns the log position of the first event in a stream that was created at or after t. It searches
// only the events numbered from 0 to last.
func (f Finder) oldestPosition(ctx context.Context, stream string, last int64, t time.Time) (p eventstore.Position, ok bool) {
	// An event written in a transaction has a position other than its commit's, and a read cannot start there.
	usable := func(e *eventstore.ResolvedEvent) bool {
		// Only gRPC reports log positions when reading a single stream.
		return e != nil && e.Position.Commit > 0 && e.Position.Commit == e.Position.Prepare
	}
	// A read fails if the stream is deleted or access is denied. Ignore that: the caller just keeps scanning.
	if e, _ := f.First(ctx, stream, eventstore.At(last)); !usable(e) {
		return p, false
	}
	if _, e, _ := f.bisect(ctx, stream, 0, last, t); usable(e) {
		return e.Position, true
	}
	return p, false
}
