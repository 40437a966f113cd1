package eventstore

import (
	"context"
	"fmt"
	"math"

	"github.com/goeventstore/eventstore/internal/client/paging"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// pageReader reads a stream or AllStreams, page by page. It turns checkpoints into the places of pages, and replies into
// events: for streams here, and for AllStreams in page_reader_all.go. history.go keeps the pages within one history, and
// package paging decides about the requests.
type pageReader struct {
	c       *Client
	stream  string
	options readOptions
	memory  *pageMemory // own, or reused memory from a pool
	own     pageMemory
	next    Checkpoint // where the next page begins. For a stream it is At, or End for a backward read
	nothing bool       // there cannot be an event in this direction, so that no request is necessary
	count   int32      // the size of a page that stands alone; 0 in a sequence
	trail   trail

	// About the current page:
	end   bool  // there are no further events in this direction
	last  int64 // the number of the last event of the stream, or -1 for an empty stream and for AllStreams
	stuck error // the reply makes no progress. The caller gets the error after the events

	// For AllStreams only:
	before        *Position           // the read began after this position, but returns only the events before it
	keep          func(Position) bool // selects the events of the current page that are returned. nil: all
	serverFilter  *pb.Filter          // nil without a filter, and when the server cannot apply it
	clientFilters bool                // the current page may have events that the filter does not select
	isSeeking     bool                // the filter has left out all events that the current page has examined
	first         ResolvedEvent       // the first event of a filtered page, until the caller has it

	// See fetchAllowed:
	avoidsTargets bool                       // the next page is requested without the targets of its links
	resolved      map[Position]ResolvedEvent // the wanted links of the current page, if that was requested so
}

// newPageReader checks the arguments of a read. The caller must then call useMemory.
func (c *Client) newPageReader(stream string, from Checkpoint, opts []ReadOption) (*pageReader, error) {
	o, err := c.readOptions(stream, opts)
	if err != nil {
		return nil, err
	}
	next, nothing, err := firstCheckpoint(stream, from, o.backward)
	if err != nil {
		return nil, err
	}
	r := &pageReader{c: c, stream: stream, options: o, next: next, nothing: nothing, last: -1, trail: trail{resume: next}}
	if o.filter != nil {
		r.chooseFilter()
	}
	return r, nil
}

// chooseFilter lets the server apply the filter of the read, until fetchAll finds that it cannot.
func (r *pageReader) chooseFilter() { r.serverFilter = r.options.filter.message() }

// firstCheckpoint returns where the first request of a read begins. For a stream that is always At or End. nothing says
// that a backward read begins before the first event.
func firstCheckpoint(stream string, from Checkpoint, backward bool) (first Checkpoint, nothing bool, err error) {
	if err := checkStream(stream); err != nil {
		return from, false, err
	}
	if err := from.check(); err != nil {
		return from, false, err
	}
	n, isNumber := from.Number()
	_, isPosition := from.Position()
	switch {
	case from.IsStart() && backward:
		return from, false, argument("cannot read backward from Start, because there are no events before it: use End")
	case from.IsEnd() && !backward:
		return from, false, argument("cannot read forward from End, because there are no events after it: use a subscription or the option Backward")
	case stream == AllStreams && isNumber:
		return from, false, argument("%s needs a position, got the event number %q", AllStreams, from)
	case stream != AllStreams && isPosition:
		return from, false, argument("a stream needs an event number, got the position %q: positions are for %s", from, AllStreams)
	case !isNumber || !from.Exclusive():
		return from, false, nil
	case backward:
		return At(max(n-1, 0)), n == 0, nil
	case n < math.MaxInt64:
		n++
	}
	return At(n), false, nil
}

// number returns the event number for a request. -1 means the last event.
func (c Checkpoint) number() int64 {
	if c.IsEnd() {
		return -1
	}
	return c.position.Commit
}

// readPage is read without regard to the connection.
func (r *pageReader) readPage(ctx context.Context, left int64) error {
	r.memory.setPage(nil, false)
	if r.stream == AllStreams {
		return r.readAllPage(ctx, left)
	}
	at := r.streamPlace()
	if err := r.fetch(ctx, at, left); err != nil {
		return err
	}
	if err := r.openStreamPage(at.Commit); err != nil {
		return r.memory.wrapError(r.stream, err)
	}
	r.memory.pages.Opened(r.memory.left, false)
	return nil
}

func (r *pageReader) streamPlace() paging.Place {
	return paging.Place{Commit: r.next.number(), Backward: r.options.backward, Count: r.count}
}

// fetch waits for the reply with a page.
func (r *pageReader) fetch(ctx context.Context, at paging.Place, left int64) error {
	call, err := r.memory.pages.Fetch(ctx, at, left)
	r.memory.setPage(call, err == nil)
	if call == nil {
		return &OpError{Op: "read", Stream: r.stream, Err: err}
	}
	return r.memory.wrapError(r.stream, err)
}

// readAhead lets the next pages arrive while the caller handles the current one. left is as for the read of the current one.
func (r *pageReader) readAhead(ctx context.Context, left int64) {
	if r.end || r.stuck != nil {
		return
	}
	if left > 0 {
		left -= int64(r.memory.left)
		if r.first.All {
			left--
		}
		if left <= 0 {
			return
		}
	}
	if r.stream != AllStreams {
		r.memory.pages.ReadAhead(ctx, r.streamPlace(), left)
	} else if at, isPlain := r.allPlace(); isPlain {
		r.memory.pages.ReadAhead(ctx, at, r.limitFor(at, left))
	}
}

// hasEvents reports whether the current page may have further events.
func (r *pageReader) hasEvents() bool { return r.memory.left > 0 || r.first.All }

// event gets the next event of the current page for the caller. It returns false after the last event or with an error.
func (r *pageReader) event(e *ResolvedEvent) (bool, error) {
	if r.first.All {
		*e, r.first = r.first, ResolvedEvent{}
	} else if ok, err := r.decode(e); !ok {
		return false, err
	}
	if r.memory.left == 0 || r.options.filter != nil { // it may be the last one of the page
		r.trail.pass(e)
	}
	return true, nil
}

// decode decodes the next event that the caller wants into e.
func (r *pageReader) decode(e *ResolvedEvent) (bool, error) {
	for {
		if ok, err := r.memory.next(e); !ok {
			return false, r.memory.wrapError(r.stream, err)
		}
		if r.stream != AllStreams {
			return true, nil
		}
		if r.isWanted(e) {
			r.addTarget(e)
			return true, nil
		}
	}
}

// page returns the next events of the current page, at most count. The page can have more: it has grown, or has an additional
// event to skip the one at the checkpoint.
func (r *pageReader) page(count int) (Page, error) {
	page := Page{Stream: r.stream, Next: r.next, End: r.end, Last: r.last, NextCount: r.memory.pages.NextCount()}
	if !r.hasEvents() {
		return page, nil
	}
	page.Events = make([]ResolvedEvent, 0, min(count, r.memory.left+1))
	var e ResolvedEvent
	for len(page.Events) < count {
		ok, err := r.event(&e)
		if err != nil {
			return Page{Stream: r.stream, Last: -1}, err
		}
		if !ok {
			return page, nil
		}
		page.Events = append(page.Events, e)
	}
	if r.hasEvents() {
		r.trail.pass(&e)
		page.Next, _, _ = firstCheckpoint(r.stream, e.Checkpoint(), r.options.backward) // it is valid
		page.End = false
	}
	return page, nil
}

// openStreamPage decodes the reply to the request for the page that begins at from.
func (r *pageReader) openStreamPage(from int64) error {
	page := &r.memory.stream
	known := r.last
	r.next, r.end, r.last, r.stuck = Start, true, -1, nil
	if err := page.Decode(r.memory.call.Answer.Body); err != nil {
		return fmt.Errorf("%w: %w", ErrProtocol, err)
	}
	switch page.Result {
	case messages.ReadStreamSuccess:
	case messages.ReadStreamNoStream:
		r.last = page.Last
		return ErrStreamNotFound
	case messages.ReadStreamStreamDeleted:
		return ErrStreamDeleted
	case messages.ReadStreamAccessDenied:
		return ErrAccessDenied
	case messages.ReadStreamError:
		return &ServerError{Command: messages.ReadStreamEventsForward, Message: page.Error}
	default:
		return fmt.Errorf("%w: result %s %s", ErrProtocol, page.Result, page.Error)
	}
	r.end, r.last = page.EndOfStream, page.Last
	if r.c.transport.Protocol().Cursors && !r.end { // a call that stays open reports the last number only at its end
		r.last = max(r.last, known)
	}
	if page.Next >= 0 {
		r.next = At(page.Next)
	}
	moves := page.Next > from
	if r.options.backward && from >= 0 {
		moves = page.Next >= 0 && page.Next < from
	}
	if !r.end && !moves { // otherwise the read would never end
		r.stuck = noProgressError(from, page.Next)
	}
	return r.memory.open(page.Events(), page.Count)
}

func noProgressError(from, next any) error {
	return fmt.Errorf("%w: the page makes no progress (from %v, next %v, not the end)", ErrProtocol, from, next)
}
