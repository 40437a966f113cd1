package seek

import (
	"context"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
)

// longStream is the event number from which a binary search of a stream is likely to be cheaper than reading past its
// events. It is also how many events a search reads before its first attempt to skip.
const longStream = 1000

// searchAll is LastBefore for $all. A read cannot begin between two positions, so there is no binary search: it reads
// backward from the end. But any event that is not before t is as good a place to begin as the end. So when it passes a
// long stream, it finds the oldest such event there, and skips to its position. Only gRPC reports that position.
func (f Finder) searchAll(ctx context.Context, t time.Time) (*eventstore.ResolvedEvent, error) {
	if first, err := f.First(ctx, eventstore.AllStreams, eventstore.Start); first == nil || !first.Original().Created.Before(t) {
		return nil, err
	}
	from, examined, nextSkip := eventstore.End, 0, longStream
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
			if examined++; examined == f.MaxEvents {
				return nil, &LimitError{Position: e.Position, Created: event.Created}
			}
			if examined < nextSkip || event.Number < longStream {
				continue
			}
			nextSkip = 2 * examined // attempts that gain nothing stay a small part of the work
			if p, ok := f.oldestPosition(ctx, strings.Clone(event.Stream), event.Number, t); ok && p.Compare(e.Position) < 0 {
				from = eventstore.AfterPosition(p)
				continue reading
			}
		}
		return nil, nil
	}
}

// oldestPosition returns the position of the first event of a stream that is not before t, up to the number last. An
// error only means that the search cannot skip: the stream may be deleted, or the user may not read it.
func (f Finder) oldestPosition(ctx context.Context, stream string, last int64, t time.Time) (p eventstore.Position, ok bool) {
	// The position of an event of a transaction is not that of its commit, and cannot be read from.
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
