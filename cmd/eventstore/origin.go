package main

import (
	"context"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
)

// origin is the value of the flag --from: a checkpoint or a time.
type origin struct {
	checkpoint eventstore.Checkpoint
	time       *time.Time
}

// timeLayouts are the forms of a time. One without a zone is in UTC, like the times that the commands print.
var timeLayouts = []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateTime, "2006-01-02 15:04", time.DateOnly}

func parseOrigin(text string) (o origin, err error) {
	switch {
	case text == "start":
		return origin{checkpoint: eventstore.Start}, nil
	case text == "end":
		return origin{checkpoint: eventstore.End}, nil
	case o.checkpoint.UnmarshalText([]byte("at "+text)) == nil:
		return o, nil
	}
	if age, err := time.ParseDuration(text); err == nil && age >= 0 {
		t := time.Now().Add(-age)
		return origin{time: &t}, nil
	}
	for _, layout := range timeLayouts {
		if t, err := time.Parse(layout, text); err == nil {
			return origin{time: &t}, nil
		}
	}
	return o, fmt.Errorf("--from must be an event number, a position such as C:1/P:1, a time such as 2026-01-31T12:00:00Z, "+
		"an age such as 15m, start or end, got %q", text)
}

// find returns where a read begins. found is false if a backward read begins before the first event.
func (o origin) find(ctx context.Context, c *eventstore.Client, stream string, backward bool) (from eventstore.Checkpoint, found bool, err error) {
	if o.time == nil {
		return o.checkpoint, true, nil
	}
	t := *o.time
	if backward {
		t = t.Add(time.Nanosecond)
	}
	e, err := lastBefore(ctx, c, stream, t)
	switch {
	case e == nil:
		return eventstore.Start, !backward, err
	case !backward:
		return e.Checkpoint(), true, nil
	case e.All:
		return eventstore.AtPosition(e.Position), true, nil
	}
	return eventstore.At(e.Original().Number), true, nil
}

// lastBefore returns the last event that was created before t, or nil. It assumes that the clock of the server has not
// gone back. A link counts with its own time.
func lastBefore(ctx context.Context, c *eventstore.Client, stream string, t time.Time) (last *eventstore.ResolvedEvent, err error) {
	if stream == eventstore.AllStreams { // a read cannot begin between two positions, so there is no binary search
		for e, err := range c.ReadAll(ctx, eventstore.End, eventstore.Backward(), eventstore.RawLinks()) {
			if err != nil {
				return nil, err
			}
			if e.Original().Created.Before(t) {
				return &e, nil
			}
		}
		return nil, nil
	}
	x, err := extentOf(ctx, c, stream)
	for low, high := x.first, x.last; err == nil && low <= high; {
		middle := low + (high-low)/2
		var e *eventstore.ResolvedEvent
		if e, err = firstFrom(ctx, c, stream, eventstore.At(middle)); e != nil && e.Original().Created.Before(t) {
			last, low = e, middle+1
		} else {
			high = middle - 1
		}
	}
	if err != nil {
		return nil, err
	}
	return last, nil
}

// firstFrom returns the first event that can be read from a checkpoint on, or nil.
func firstFrom(ctx context.Context, c *eventstore.Client, stream string, from eventstore.Checkpoint) (*eventstore.ResolvedEvent, error) {
	for e, err := range c.ReadStream(ctx, stream, from, eventstore.Limit(1), eventstore.RawLinks()) {
		if err != nil {
			return nil, err
		}
		return &e, nil
	}
	return nil, nil
}

// extent is the part of a stream that can be read.
type extent struct {
	first, last    int64 // event numbers. first is last+1 if no event can be read
	oldest, newest time.Time
}

func (x extent) events() int64 { return x.last - x.first + 1 }

// extentOf returns the extent of a stream. After an error it has no events.
func extentOf(ctx context.Context, c *eventstore.Client, stream string) (extent, error) {
	page, err := c.ReadPage(ctx, stream, eventstore.End, 1, eventstore.Backward(), eventstore.RawLinks())
	if err != nil {
		return extent{last: -1}, err
	}
	x := extent{first: page.Last + 1, last: page.Last}
	if len(page.Events) == 0 {
		return x, nil
	}
	e, err := firstFrom(ctx, c, stream, eventstore.Start)
	if e != nil && e.Original().Number <= x.last {
		x.first, x.oldest, x.newest = e.Original().Number, e.Original().Created, page.Events[0].Original().Created
	}
	return x, err
}
