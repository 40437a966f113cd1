package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/move/scope"
)

// cursor reads a stream event by event. It can stop before any of them, and continue when the stream has grown.
type cursor struct {
	server Server
	stream string
	at     eventstore.Checkpoint // after the last event that was taken
	count  int                   // of the next page

	page []eventstore.ResolvedEvent // the events that follow
	from eventstore.Checkpoint      // where the next page begins
	end  bool                       // there was none at the last read
}

// leastPage is the size of the first page, because most cursors read only from one anchor to the next.
const leastPage = anchorEvery + 1

func (s Server) cursor(stream string, at eventstore.Checkpoint) *cursor {
	return &cursor{server: s, stream: stream, at: at, from: at, count: leastPage}
}

// first returns the first event after a checkpoint, or nil.
func (s Server) first(ctx context.Context, stream string, at eventstore.Checkpoint) (*eventstore.ResolvedEvent, error) {
	c := s.cursor(stream, at)
	c.count = 1
	return c.peek(ctx)
}

// peek returns the next event. At the end of the stream it returns nil once, and the next call reads again.
func (c *cursor) peek(ctx context.Context) (*eventstore.ResolvedEvent, error) {
	for len(c.page) == 0 {
		if c.end {
			c.end = false
			return nil, nil
		}
		page, err := c.server.page(ctx, c.stream, c.from, c.count)
		if err == nil && strings.HasPrefix(c.stream, scope.CategoryPrefix) {
			err = c.server.readOrigins(ctx, page.Events)
		}
		if err != nil {
			return nil, err
		}
		c.page, c.end = page.Events, page.End
		if !page.End {
			c.from, c.count = page.Next, page.NextCount
		} else if len(c.page) > 0 {
			c.from = c.page[len(c.page)-1].Checkpoint()
		}
	}
	return &c.page[0], nil
}

// readOrigins is for the links of a category. One that was written for the link of an application names only the event that
// both point to, which several links can share. So readOrigins adds the number of the application's link to the metadata, or
// -1 if a scavenge has removed it. It adds nothing if the user may not read $all.
func (s Server) readOrigins(ctx context.Context, links []eventstore.ResolvedEvent) error {
	var open []*eventstore.ResolvedEvent
	for i := range links {
		e := links[i].Event
		_, name, _ := bytes.Cut(e.Data, []byte("@"))
		if bytes.Contains(e.Metadata, fmt.Appendf(nil, `"$o":"%s"`, name)) { // most links need no parsing
			continue
		}
		if c := causeOf(e.Metadata); c.Origin != "" && c.Origin != string(name) && c.Deleted == nil && c.Commit != nil {
			open = append(open, &links[i])
		}
	}
	if len(open) == 0 {
		return nil
	}
	err := eachIndex(ctx, len(open), func(ctx context.Context, i int) error {
		at, _, _ := origin(open[i])
		add := func(number int64) {
			_, rest, _ := bytes.Cut(open[i].Event.Metadata, []byte("{"))
			open[i].Event.Metadata = fmt.Appendf(nil, "%s%d,%s", originNumber, number, rest)
		}
		var refused *eventstore.ServerError // a server can refuse a position that a scavenge has removed
		switch e, err := s.first(ctx, eventstore.AllStreams, eventstore.AtPosition(at)); {
		case err != nil && !errors.As(err, &refused):
			return err
		case e == nil || e.Position != at:
			add(-1)
		case e.Event.Type == linkType:
			add(e.Event.Number)
		}
		return nil
	})
	if errors.Is(err, eventstore.ErrAccessDenied) {
		return nil
	}
	return err
}

// take passes the event that peek has returned.
func (c *cursor) take() { c.at, c.page = c.page[0].Checkpoint(), c.page[1:] }

// resume forgets that the cursor has seen the end of the stream.
func (c *cursor) resume() { c.end = false }

// skipTo passes all events before a checkpoint.
func (c *cursor) skipTo(at eventstore.Checkpoint) {
	for len(c.page) > 0 && !passed(&c.page[0], at) {
		c.take()
	}
	if len(c.page) == 0 && ordering.Before(c.from, at) {
		c.at, c.from, c.count = at, at, leastPage
	}
}

// each takes events until f returns false for one, which it leaves. It reports whether it has reached the end instead.
func (c *cursor) each(ctx context.Context, f func(*eventstore.ResolvedEvent) bool) (ended bool, err error) {
	for {
		e, err := c.peek(ctx)
		if e == nil || !f(e) {
			return e == nil && err == nil, err
		}
		c.take()
	}
}

// passed reports whether an event is after a checkpoint of the same kind.
func passed(e *eventstore.ResolvedEvent, at eventstore.Checkpoint) bool {
	return ordering.Before(at, e.Checkpoint())
}

var errBehind = errors.New("the target is missing an event that was already handled")

func behind(stream string, m mark) error {
	return fmt.Errorf("%w: %s does not contain event %d@%s; finish the copy, let the target's projections catch up, and rerun the command",
		errBehind, stream, m.number, m.stream)
}

// projectionPatience is how long the projections of a server may write nothing while a stream lacks an event.
const projectionPatience = 10 * time.Second

// await repeats f while it returns errBehind for the stream of a projection, until the projections have written no link for
// some time. Only links for events from before the wait count. With inUse, the last event of $all is seldom a link, so only
// the stream counts.
func (s Server) await(ctx context.Context, stream string, inUse bool, limit time.Duration, f func() error) error {
	watched := eventstore.AllStreams
	if inUse {
		watched = stream
	}
	var first, seen eventstore.Checkpoint
	for progress, wait := time.Now(), followEvery/16; ; wait = min(2*wait, followEvery) {
		err := f()
		if !errors.Is(err, errBehind) || stream == eventstore.AllStreams || time.Since(progress) > limit {
			return err
		}
		last, _ := s.last(ctx, watched) // without permission, the limit applies to the whole wait
		if e := last.Event; e != nil && last.Checkpoint() != seen {
			if seen = last.Checkpoint(); first.IsStart() {
				first = seen
			}
			at, _, _ := origin(&eventstore.ResolvedEvent{Event: e})
			if inUse || scope.KindOf(e.Stream).Fate == scope.Projected && ordering.Before(eventstore.AtPosition(at), first) {
				progress = time.Now()
			}
		}
		if err := pause.For(ctx, wait); err != nil {
			return err
		}
	}
}

// linger repeats f until it is done, or until the projections have been idle for a moment. It is for handled deletes and links
// of applications, which a projection of the target may write later, or never. Without them, a reader would get them again.
func (s Server) linger(ctx context.Context, stream string, inUse bool, f func() (done bool, err error)) error {
	err := s.await(ctx, stream, inUse, followEvery, func() error {
		done, err := f()
		if !done && err == nil {
			return errBehind
		}
		return err
	})
	if errors.Is(err, errBehind) {
		return nil
	}
	return err
}
