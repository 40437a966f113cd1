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
	examined, nextSkip := 0, longStream // nextSkip is how many events to scan before trying a binary search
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

			// Try a shortcut. Unlike the global log, a single stream can be binary-searched by time.
			nextSkip = 2 * examined // back off, so that failed shortcuts cost little compared with the scan
			if p, ok := f.oldestPosition(ctx, strings.Clone(event.Stream), event.Number, t); ok && p.Compare(e.Position) < 0 {
				// The event at p is still too new, as are all later ones. Skip them and scan backward from p.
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
		// The offsets Commit and Prepare differ only for an event that was written in a transaction. Avoid such events,
		// because over gRPC a backward read cannot start in the middle of a transaction.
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
