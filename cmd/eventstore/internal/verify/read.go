package verify

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
)

// readTimeout is the timeout of one read. The client retries until it expires, so a verification can survive a server
// restart.
const readTimeout = time.Minute

// readOptions returns the options for our reads. They go to the leader, because a follower may lack the latest events.
func readOptions(more ...eventstore.ReadOption) []eventstore.ReadOption {
	return append(more, eventstore.RawLinks(), eventstore.RequireLeader(true))
}

// presence says whether a stream exists, according to the server's reply to a read.
type presence uint8

const (
	found       presence = iota
	notFound             // the stream was never written, or is soft-deleted
	hardDeleted          // the stream is deleted permanently, and its name cannot be reused
)

// cursor iterates over a stream or $all in one direction, fetching pages as needed.
type cursor struct {
	side   *side
	stream string
	opts   []eventstore.ReadOption
	from   eventstore.Checkpoint // where the next page starts
	upTo   eventstore.Position   // the last position to read; used only for $all
	single bool                  // request only one event in the next page

	pager    private.Pager
	events   []eventstore.ResolvedEvent // the events of the current page that have not been consumed
	ended    bool
	presence presence
	last     int64 // the stream's last event number, or -1 if the server has not reported it
}

// These sentinel positions sort before and after every real position in a log.
var (
	beforeLog = eventstore.Position{Commit: -1, Prepare: -1}
	afterLog  = eventstore.Position{Commit: math.MaxInt64, Prepare: math.MaxInt64}
)

// open returns a cursor that reads a stream on this server. The caller must close it.
func (d *side) open(stream string, from eventstore.Checkpoint, opts ...eventstore.ReadOption) *cursor {
	return &cursor{side: d, stream: stream, opts: readOptions(opts...), from: from, upTo: afterLog, last: -1}
}

// openLog returns a cursor over the events of $all whose positions p satisfy after < p <= upTo.
func (d *side) openLog(after, upTo eventstore.Position, filter eventstore.ReadOption) *cursor {
	c := d.open(eventstore.AllStreams, eventstore.Start, filter)
	c.upTo = upTo
	c.ended = upTo.Compare(after) <= 0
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

// head returns the next event without consuming it, or nil at the end.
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
	c.events = nil
	c.ended = true
	return nil, nil
}

// take consumes the current event, so that the cursor moves to the next one.
func (c *cursor) take() { c.events = c.events[1:] }

// skipTo skips ahead to the event with the given number. The cursor must not be past that event already.
func (c *cursor) skipTo(number int64) {
	for len(c.events) > 0 && c.events[0].Event.Number < number {
		c.take()
	}
	if len(c.events) == 0 {
		c.from = eventstore.At(number)
	}
}

func (c *cursor) fetch(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	var page eventstore.Page
	var err error
	if c.single {
		page, err = c.side.client.ReadPage(ctx, c.stream, c.from, 1, c.opts...)
	} else {
		if c.pager == nil {
			c.pager = private.NewPager(c.side.client, c.stream, 0, c.opts...)
		}
		page, err = c.pager.Read(ctx, c.from)
	}

	switch {
	case errors.Is(err, eventstore.ErrStreamNotFound):
		c.presence = notFound
		c.ended = true
		c.last = max(c.last, page.Last)
	case errors.Is(err, eventstore.ErrStreamDeleted):
		c.presence = hardDeleted
		c.ended = true
	case err != nil:
		return &readError{c.side, err}
	default:
		c.events = page.Events
		c.from = page.Next
		c.last = max(c.last, page.Last)
		c.single = c.single && len(page.Events) == 0
		next, inLog := page.Next.Position()
		isPastLimit := inLog && next.Compare(c.upTo) > 0
		c.ended = page.End || isPastLimit
	}
	return nil
}

// each calls f for each remaining event, and then closes the cursor.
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

// readFirst returns the first readable event of a stream, starting at a checkpoint, or nil if there is none. It also
// returns the stream's last event number, or -1 if the server does not report it.
func (d *side) readFirst(ctx context.Context, stream string, from eventstore.Checkpoint, opts ...eventstore.ReadOption) (*eventstore.ResolvedEvent, int64, error) {
	c := d.open(stream, from, opts...)
	c.single = true
	e, err := c.head(ctx)
	return e, c.last, err
}

// readLast returns the last readable event of a stream, or nil if there is none. It also returns the stream's last
// event number, or -1 if the server does not report it.
func (d *side) readLast(ctx context.Context, stream string) (*eventstore.ResolvedEvent, int64, error) {
	return d.readFirst(ctx, stream, eventstore.End, eventstore.Backward())
}

// isReadable reports whether the event with the given number can be read from a stream on this server.
func (d *side) isReadable(ctx context.Context, stream string, number int64) (bool, error) {
	e, _, err := d.readFirst(ctx, stream, eventstore.At(number))
	return e != nil && e.Event.Number == number, err
}

// readError wraps the error of a failed read, and says whether it came from the source or the target.
type readError struct {
	side *side
	err  error
}

func (e *readError) Error() string { return fmt.Sprintf("read %v: %v", e.side, e.err) }
func (e *readError) Unwrap() error { return e.err }

// rejectionProblem converts a read that the server rejected into a problem for the report, so that the verification can
// continue. It returns any other error unchanged.
func rejectionProblem(err error) (*problem, error) {
	read, isOfRead := errors.AsType[*readError](err)
	server, isOfServer := errors.AsType[*eventstore.ServerError](err)
	switch {
	case !isOfRead:
	case errors.Is(err, eventstore.ErrAccessDenied):
		return &problem{kind: isUnreadable, text: fmt.Sprintf("the user of %v is not allowed to read it", read.side)}, nil
	case isOfServer:
		return differs("%v cannot read it: %v", read.side, server), nil
	}
	return nil, err
}

// maxSmallReads limits how many small reads we send concurrently.
const maxSmallReads = 256
