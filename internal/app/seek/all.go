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
	examined, nextSkip := 0, longStream // once we have examined nextSkip events, we try to jump ahead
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
				return new(e.Clone()), nil
			}

			examined++
			if examined == f.MaxEvents {
				return nil, &LimitError{Position: e.Position, Created: event.Created}
			}
			if examined < nextSkip || event.Number < longStream {
				continue
			}

			// Try to jump closer to time t. We cannot binary-search the global log, but we can binary-search the stream
			// that this event belongs to. Find that stream's first event at or after t, and resume the scan there.
			nextSkip = 2 * examined // try less and less often, so that failed jumps cost little
			if p, ok := f.oldestPosition(ctx, strings.Clone(event.Stream), event.Number, t); ok && p.Compare(e.Position) < 0 {
				from = eventstore.AfterPosition(p)
				continue reading
			}
		}
		return nil, nil
	}
}

// oldestPosition finds the oldest event whose timestamp is t or later, and returns its position in the global log. It
// searches one stream, up to the given event number.
func (f Finder) oldestPosition(ctx context.Context, stream string, last int64, t time.Time) (p eventstore.Position, ok bool) {
	// usable reports whether we can start a read of the global log at this event. That takes its position in the
	// log, which is zero if the server did not send it, as over TCP.
	usable := func(e *eventstore.ResolvedEvent) bool {
		// Reject an event that is part of a transaction, because gRPC cannot start a backward read there. We recognize
		// such an event by its Commit and Prepare offsets being different.
		return e != nil && e.Position.Commit > 0 && e.Position.Commit == e.Position.Prepare
	}
	// This search is only an optimization, so ignore read errors such as a deleted stream or denied access.
	if e, _ := f.First(ctx, stream, eventstore.At(last)); !usable(e) {
		return p, false
	}
	if _, e, _ := f.bisect(ctx, stream, 0, last, t); usable(e) {
		return e.Position, true
	}
	return p, false
}
