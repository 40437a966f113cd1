// Package backlog counts the unprocessed events after a checkpoint, which is the lag of a group, a listener or a
// projection.
package backlog

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/private"
)

// DefaultLimit is the Limit of a Query that has none.
const DefaultLimit = 20_000

// firstPageSize is how many events a scan asks for at first. It is small, because most consumers are near the end of
// their stream, and events can be large.
const firstPageSize = 64

// lastPageTimeout is a grace period after a scan's deadline, in which a filtered gRPC read may finish its page.
const lastPageTimeout = time.Second

// Query selects the events to count.
type Query struct {
	Stream string                // or eventstore.AllStreams
	From   eventstore.Checkpoint // where the consumer continues. Nothing waits at End
	// To stops a scan before the first event that is after this checkpoint. Zero means the end.
	To eventstore.Checkpoint
	// Backward starts a scan at the end, so that it finds the newest events if it reaches a limit. To must be zero, and
	// Backlog.Next is of no use.
	Backward bool
	// Where selects events as in a subscription: in $all by the event itself, and in a stream by the target of a link,
	// unless Options has RawLinks. Zero selects all.
	Where eventstore.Filter
	// Keep selects among the events that Where has selected. nil keeps all.
	Keep func(*eventstore.Event) bool
	// Limit is roughly how many events of the stream or log are scanned at most. A stream without Where and Keep needs
	// no scan and has no limit. Over gRPC, with Where, only the matching events of $all count toward it, so set Until
	// too.
	Limit int
	// Until is the deadline of a scan, which still finishes its current page. Zero means that only Limit ends the scan.
	Until   time.Time
	Options []eventstore.ReadOption // for each read, such as a login
}

// Backlog is the result of a count.
type Backlog struct {
	Events       int64
	IsLowerBound bool      // the count stopped before the end of the stream
	Oldest       time.Time // when the first event was written; zero if Events is 0
	// First is the checkpoint after the first event. It changes when the consumer gets past that event, and only then.
	First eventstore.Checkpoint
	// Next is where the count has ended. A Query that begins there counts the remaining events, and new ones.
	Next eventstore.Checkpoint
}

// Count counts the events that a query selects. Truncated and expired events do not count in a stream, but they do in
// $all, which still delivers them. A missing or deleted stream has no backlog.
func Count(ctx context.Context, c *eventstore.Client, q Query) (Backlog, error) {
	count := scan
	switch {
	case q.From.IsEnd():
		return Backlog{Next: q.From}, nil
	case q.Stream != eventstore.AllStreams && q.Where.IsZero() && q.Keep == nil:
		count = subtract
	}

	b, err := count(ctx, c, &q)
	if errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrStreamDeleted) {
		return Backlog{Next: q.From}, nil
	}
	return b, err
}

// subtract counts a stream's unprocessed events by reading only the first and the last, and subtracting their numbers.
func subtract(ctx context.Context, c *eventstore.Client, q *Query) (Backlog, error) {
	opts := append(slices.Clip(q.Options), eventstore.RawLinks())
	for first, err := range c.ReadStream(ctx, q.Stream, q.From, append(opts, eventstore.Limit(1))...) {
		if err != nil {
			return Backlog{}, err
		}

		last, err := c.ReadEvent(ctx, q.Stream, eventstore.End, opts...)
		if errors.Is(err, eventstore.ErrEventNotFound) { // all events have expired since the first read
			break
		}
		if err != nil {
			return Backlog{}, err
		}
		return Backlog{
			// Event numbers have no gaps, because a stream loses events only at its start.
			Events: max(last.Original().Number-first.Original().Number, 0) + 1,
			Oldest: first.Original().Created,
			First:  first.Checkpoint(),
			Next:   last.Checkpoint(),
		}, nil
	}
	return Backlog{Next: q.From}, nil
}

// scan counts the events that a query selects by reading through them, page by page.
func scan(ctx context.Context, c *eventstore.Client, q *Query) (Backlog, error) {
	opts := slices.Clip(q.Options)
	isAll := q.Stream == eventstore.AllStreams
	if isAll || q.Where.IsZero() {
		opts = append(opts, eventstore.RawLinks())
	}
	if isAll && !q.Where.IsZero() {
		opts = append(opts, q.Where)
	} else if !q.Where.IsZero() {
		if err := q.Where.CheckMatch(); err != nil {
			return Backlog{}, err
		}
	}

	size, reading := firstPageSize, ctx
	if isAll && !q.Where.IsZero() && private.Session(c).Protocol().FillsFilteredPages && !q.Until.IsZero() {
		// With a filter, the server keeps searching until the page is full, however long that takes. So set a timeout.
		var cancel context.CancelFunc
		reading, cancel = context.WithTimeout(ctx, max(time.Until(q.Until), 0)+lastPageTimeout)
		defer cancel()
		size = 1 // start with one event, so that we learn the backlog's age even if a full page would time out
	}

	b := Backlog{Next: q.From}
	if q.Backward {
		b.Next = eventstore.End
		opts = append(opts, eventstore.Backward())
	}
	bound := history.Bound{Client: c, Options: q.Options}
	readPage := func() (eventstore.Page, error) {
		if isAll && !q.Backward {
			isReached, err := bound.IsReached(reading, b.Next)
			if isReached || err != nil {
				return eventstore.Page{End: true}, err
			}
		}
		return c.ReadPage(reading, q.Stream, b.Next, size, opts...)
	}

	for left := cmp.Or(q.Limit, DefaultLimit); ; {
		size = min(size, left)
		page, err := readPage()
		if err != nil && reading.Err() != nil && ctx.Err() == nil {
			b.IsLowerBound = true
			return b, nil
		}
		if err != nil {
			return Backlog{}, err
		}

		for i := range page.Events {
			e := &page.Events[i]
			if order, _ := e.Checkpoint().Compare(q.To); order > 0 && !q.To.IsStart() {
				b.Next = q.To
				return b, nil
			}
			order, _ := e.Checkpoint().Compare(q.From)
			if order <= 0 && q.Backward {
				return b, nil
			}
			if q.selects(e) {
				b.Events++
				if b.Events == 1 || q.Backward {
					b.Oldest = e.Original().Created
					b.First = e.Checkpoint()
				}
			}
		}

		switch n := len(page.Events); {
		case !page.End:
			b.Next = page.Next
		case n > 0:
			b.Next = page.Events[n-1].Checkpoint()
		}
		left -= size
		if page.End {
			return b, nil
		}
		isPastDeadline := !q.Until.IsZero() && time.Now().After(q.Until)
		if left <= 0 || isPastDeadline {
			b.IsLowerBound = true
			return b, nil
		}
		size = page.NextCount
	}
}

func (q *Query) selects(e *eventstore.ResolvedEvent) bool {
	subject := cmp.Or(e.Event, e.Link)
	return (e.All || q.Where.IsZero() || q.Where.Match(subject)) && (q.Keep == nil || q.Keep(subject))
}
