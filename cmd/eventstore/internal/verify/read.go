package verify

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/goeventstore/eventstore"
)

// patience is how long one read may take. The client repeats it during this time, so a server can be restarted.
const patience = time.Minute

// readOptions make reads go to the leader, because a follower can miss the last events.
func readOptions(more ...eventstore.ReadOption) []eventstore.ReadOption {
	return append(more, eventstore.RawLinks(), eventstore.RequireLeader(true))
}

// presence is what a server says about a whole stream.
type presence uint8

const (
	found       presence = iota
	notFound             // it has never had an event, or it is soft-deleted
	hardDeleted          // its name can never be used again
)

// cursor reads a stream or $all in one direction.
type cursor struct {
	side   *side
	stream string
	opts   []eventstore.ReadOption
	from   eventstore.Checkpoint // of the next page
	upTo   eventstore.Position   // for $all: the last position to read
	single bool                  // the next page has one event

	pager interface {
		Read(context.Context, eventstore.Checkpoint) (eventstore.Page, error)
		Close()
	}
	events   []eventstore.ResolvedEvent // the rest of the page
	ended    bool
	presence presence
	last     int64 // the last number of the stream, or -1 if the server has not said it
}

// Positions before and after all others.
var (
	beforeLog = eventstore.Position{Commit: -1, Prepare: -1}
	afterLog  = eventstore.Position{Commit: math.MaxInt64, Prepare: math.MaxInt64}
)

// open returns a cursor, which the caller must close.
func (d *side) open(stream string, from eventstore.Checkpoint, opts ...eventstore.ReadOption) *cursor {
	return &cursor{side: d, stream: stream, opts: readOptions(opts...), from: from, upTo: afterLog, last: -1}
}

// openLog returns a cursor for the events of $all after one position, up to another.
func (d *side) openLog(after, upTo eventstore.Position, filter eventstore.ReadOption) *cursor {
	c := d.open(eventstore.AllStreams, eventstore.Start, filter)
	c.upTo, c.ended = upTo, upTo.Compare(after) <= 0
	if after != beforeLog {
		c.from = eventstore.AfterPosition(after)
	}
	return c
}

func (c *cursor) close() {
	if c.pager != nil {
		c.pager.Close()
	}
}

// head returns the next event without taking it, or nil at the end.
func (c *cursor) head(ctx context.Context) (*eventstore.ResolvedEvent, error) {
	for len(c.events) == 0 {
		if c.ended {
			return nil, nil
		}
		if err := c.fetch(ctx); err != nil {
			return nil, err
		}
	}
	if e := &c.events[0]; !e.All || e.Position.Compare(c.upTo) <= 0 {
		return e, nil
	}
	c.events, c.ended = nil, true
	return nil, nil
}

// take moves past the event that head has returned.
func (c *cursor) take() { c.events = c.events[1:] }

// skipTo moves to an event number that is after the head.
func (c *cursor) skipTo(number int64) {
	for len(c.events) > 0 && c.events[0].Event.Number < number {
		c.take()
	}
	if len(c.events) == 0 {
		c.from = eventstore.At(number)
	}
}

func (c *cursor) fetch(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var page eventstore.Page
	var err error
	if c.single {
		page, err = c.side.client.ReadPage(ctx, c.stream, c.from, 1, c.opts...)
	} else {
		if c.pager == nil {
			c.pager = c.side.client.Pager(c.stream, 0, c.opts...)
		}
		page, err = c.pager.Read(ctx, c.from)
	}
	switch {
	case errors.Is(err, eventstore.ErrStreamNotFound):
		c.presence, c.ended, c.last = notFound, true, max(c.last, page.Last)
	case errors.Is(err, eventstore.ErrStreamDeleted):
		c.presence, c.ended = hardDeleted, true
	case err != nil:
		return &readError{c.side, err}
	default:
		c.events, c.from, c.last = page.Events, page.Next, max(c.last, page.Last)
		c.single = c.single && len(page.Events) == 0
		next, inLog := page.Next.Position()
		c.ended = page.End || inLog && next.Compare(c.upTo) > 0
	}
	return nil
}

// each calls f for the events, and closes the cursor.
func (c *cursor) each(ctx context.Context, f func(*eventstore.ResolvedEvent) error) error {
	defer c.close()
	for {
		e, err := c.head(ctx)
		if e == nil {
			return err
		}
		if err := f(e); err != nil {
			return err
		}
		c.take()
	}
}

// first returns the first event that a stream shows from a checkpoint on, or nil. It also returns the last number of the
// stream, or -1 if the server does not say it.
func (d *side) first(ctx context.Context, stream string, from eventstore.Checkpoint, opts ...eventstore.ReadOption) (*eventstore.ResolvedEvent, int64, error) {
	c := d.open(stream, from, opts...)
	c.single = true
	e, err := c.head(ctx)
	return e, c.last, err
}

// final is first for the last event of a stream.
func (d *side) final(ctx context.Context, stream string) (*eventstore.ResolvedEvent, int64, error) {
	return d.first(ctx, stream, eventstore.End, eventstore.Backward())
}

// shows reports whether a stream shows the event with a number.
func (d *side) shows(ctx context.Context, stream string, number int64) (bool, error) {
	e, _, err := d.first(ctx, stream, eventstore.At(number))
	return e != nil && e.Event.Number == number, err
}

// readError says which server has failed a read.
type readError struct {
	side *side
	err  error
}

func (e *readError) Error() string { return fmt.Sprintf("read %v: %v", e.side, e.err) }
func (e *readError) Unwrap() error { return e.err }

// refused returns a problem for a read that a server has refused, and any other error as it is.
func refused(err error) (*problem, error) {
	var read *readError
	var server *eventstore.ServerError
	switch {
	case !errors.As(err, &read):
	case errors.Is(err, eventstore.ErrAccessDenied):
		return &problem{kind: isUnreadable, text: fmt.Sprintf("the user of %v is not allowed to read it", read.side)}, nil
	case errors.As(err, &server):
		return differs("%v cannot read it: %v", read.side, server), nil
	}
	return nil, err
}

// manyReads is how many small reads are in flight at the same time.
const manyReads = 256
