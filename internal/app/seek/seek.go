// Package seek finds the checkpoint that corresponds to a point in time, in a stream or in $all. It assumes that the
// server's clock has never moved backward. For a link it uses the link's own timestamp.
package seek

import (
	"context"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
)

// Finder searches the streams of one server.
type Finder struct {
	Client  *eventstore.Client
	Options []eventstore.CallOption // for each read, such as eventstore.As

	// MaxEvents limits how many events of $all a search examines. 0 is no limit. Other streams need no limit, because
	// their search is binary.
	MaxEvents int

	// Resume is the Position of a LimitError. A search of $all for the same time then continues there.
	Resume eventstore.Position
}

// LimitError reports that a search of $all has examined Finder.MaxEvents events without reaching the time.
type LimitError struct {
	Position eventstore.Position // where the oldest examined event is
	Created  time.Time           // when that event was created
}

func (e *LimitError) Error() string {
	return fmt.Sprintf("the time is too far back in %s: the search stopped at %s, position %s",
		eventstore.AllStreams, e.Created.UTC().Format(time.RFC3339), e.Position)
}

// Forward returns the checkpoint from which a read returns the events created at or after t.
func (f Finder) Forward(ctx context.Context, stream string, t time.Time) (eventstore.Checkpoint, error) {
	e, err := f.LastBefore(ctx, stream, t)
	if e == nil {
		return eventstore.Start, err
	}
	return e.Checkpoint(), nil
}

// Backward returns the checkpoint from which a backward read returns the events created at or before t. found is false
// if there are none.
func (f Finder) Backward(ctx context.Context, stream string, t time.Time) (from eventstore.Checkpoint, found bool, err error) {
	e, err := f.LastBefore(ctx, stream, t.Add(time.Nanosecond))
	switch {
	case e == nil:
		return eventstore.Start, false, err
	case e.All:
		return eventstore.AtPosition(e.Position), true, nil
	}
	return eventstore.At(e.Original().Number), true, nil
}

// LastBefore returns the last event that was created before t, or nil. It does not resolve links.
func (f Finder) LastBefore(ctx context.Context, stream string, t time.Time) (*eventstore.ResolvedEvent, error) {
	if stream == eventstore.AllStreams {
		return f.searchAll(ctx, t)
	}

	x, err := f.Extent(ctx, stream)
	if err != nil {
		return nil, err
	}
	before, _, err := f.bisect(ctx, stream, x.First, x.Last, t)
	return before, err
}

// bisect does a binary search for time t over the event numbers from low to high. It returns the last event created
// before t and the first event created at or after t. Either may be nil.
func (f Finder) bisect(
	ctx context.Context, stream string, low, high int64, t time.Time,
) (before, next *eventstore.ResolvedEvent, err error) {
	for low <= high {
		middle := low + (high-low)/2
		e, err := f.First(ctx, stream, eventstore.At(middle))
		switch {
		case err != nil:
			return nil, nil, err
		case e == nil:
			high = middle - 1
		case e.Original().Created.Before(t):
			before, low = e, middle+1
		default:
			next, high = e, middle-1
		}
	}
	return before, next, nil
}

// First returns the first event that can be read from a checkpoint on, or nil. It does not resolve links.
func (f Finder) First(ctx context.Context, stream string, from eventstore.Checkpoint) (*eventstore.ResolvedEvent, error) {
	for e, err := range f.Client.ReadStream(ctx, stream, from, f.options(eventstore.Limit(1))...) {
		if err != nil {
			return nil, err
		}
		return &e, nil
	}
	return nil, nil
}

func (f Finder) options(more ...eventstore.ReadOption) []eventstore.ReadOption {
	return append(more, eventstore.RawLinks(), eventstore.Options(f.Options...))
}

// Extent is the part of a stream that can be read.
type Extent struct {
	First, Last    int64 // event numbers. First is Last+1 if no event can be read
	Oldest, Newest time.Time
}

// Events returns how many events can be read.
func (x Extent) Events() int64 { return x.Last - x.First + 1 }

// Extent returns the extent of a stream. After an error it has no events.
func (f Finder) Extent(ctx context.Context, stream string) (Extent, error) {
	page, err := f.Client.ReadPage(ctx, stream, eventstore.End, 1, f.options(eventstore.Backward())...)
	if err != nil {
		return Extent{Last: -1}, err
	}

	x := Extent{First: page.Last + 1, Last: page.Last}
	if len(page.Events) == 0 {
		return x, nil
	}

	e, err := f.First(ctx, stream, eventstore.Start)
	if e != nil && e.Original().Number <= x.Last {
		x.First = e.Original().Number
		x.Oldest = e.Original().Created
		x.Newest = page.Events[0].Original().Created
	}
	return x, err
}
