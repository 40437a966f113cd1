package eventstore

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/goeventstore/eventstore/internal/client/paging"
	"github.com/goeventstore/eventstore/messages"
)

// ReadStream returns the events of a stream from a checkpoint on. It requests them page by page while the loop runs, and reads
// ahead from the second page on. A sequence that ends without an error has reached the limit of the option Limit, or the end
// that the stream had when the last page was read. An error is the last element of the sequence. It is ErrStreamNotFound if the stream does not exist or is
// soft-deleted, and ErrStreamDeleted if it is hard-deleted.
//
// The stream AllStreams has the events of all streams in the order of the log. A read of it begins at Start, at End or
// at a position. The events include those of the server itself. Events of deleted and truncated streams are included
// until a scavenge removes them. Only administrators may read AllStreams, unless its metadata ($$$all) or the system
// settings say otherwise. Other users get ErrAccessDenied.
//
// If a page is larger than 64 MiB or arrives too slowly, or if the connection ends while it arrives, the client
// requests it again with fewer events. Later pages grow again, up to about 4 MiB. If a single event is
// too large, the error is ErrTooLarge.
//
// The events stay valid after the loop. The events of a page share memory, so that one event keeps the whole page in
// memory. To avoid that, use ResolvedEvent.Clone, or the option Borrowed.
func (c *Client) ReadStream(ctx context.Context, stream string, from Checkpoint, opts ...ReadOption) iter.Seq2[ResolvedEvent, error] {
	return func(yield func(ResolvedEvent, error) bool) {
		fail := func(err error) { yield(ResolvedEvent{}, &OpError{Op: "read", Stream: stream, Err: err}) }
		r, err := c.newPageReader(stream, from, opts)
		if err != nil {
			fail(err)
			return
		}
		r.useMemory(r.options.borrowed, paging.Unknown)
		ended := r.nothing
		defer func() { r.memory.release(ended) }()
		var e ResolvedEvent
		for left := r.options.limit; !ended; {
			if err := r.read(ctx, max(left, 0)); err != nil {
				yield(ResolvedEvent{}, err)
				return
			}
			r.readAhead(ctx, max(left, 0))
			for !ended {
				ok, err := r.event(&e)
				if err != nil {
					yield(ResolvedEvent{}, err)
					return
				}
				if !ok {
					break
				}
				if !yield(e, nil) {
					return
				}
				left--
				ended = left == 0 // without a Limit, left is negative
			}
			ended = ended || r.end
			if !ended && r.stuck != nil {
				fail(r.stuck)
				return
			}
		}
	}
}

// ReadAll is ReadStream with the stream AllStreams.
func (c *Client) ReadAll(ctx context.Context, from Checkpoint, opts ...ReadOption) iter.Seq2[ResolvedEvent, error] {
	return c.ReadStream(ctx, AllStreams, from, opts...)
}

// Page is the result of one read request: consecutive events of a stream or of AllStreams.
type Page struct {
	Stream string
	Events []ResolvedEvent
	Next   Checkpoint // where the next page in this direction begins
	End    bool       // there are no further events in this direction now. An empty page is not always the end
	Last   int64      // the number of the stream's last event, or -1 for an empty stream and for AllStreams
	// NextCount is how many events to request at most in the next page. It is less than the count of this page if so
	// many events are larger than 4 MiB together, or if they did not arrive: within the timeout twice, or because the
	// server closed the connection. After small and fast pages it grows.
	NextCount int
}

// Version returns the expected version for an Append after the page was read. The append fails if another client has
// written to the stream since then.
func (p Page) Version() ExpectedVersion { return ExpectedVersion(p.Last) }

// ReadPage reads one page of at most count events, from 1 to MaxPageSize. Its errors are those of ReadStream. For the
// next page, call it again with Page.Next, and with a count of at most Page.NextCount.
func (c *Client) ReadPage(ctx context.Context, stream string, from Checkpoint, count int, opts ...ReadOption) (Page, error) {
	page, _, err := c.readPage(ctx, stream, from, count, opts)
	return page, err
}

// readPage also returns how many events its last request asked for.
func (c *Client) readPage(ctx context.Context, stream string, from Checkpoint, count int, opts []ReadOption) (page Page, asked int, err error) {
	r, err := c.newPageReader(stream, from, opts)
	if err == nil && (count < 1 || count > MaxPageSize) {
		err = argument("count must be 1 to %d, got %d", MaxPageSize, count)
	}
	if err != nil {
		return Page{Last: -1}, 0, &OpError{Op: "read", Stream: stream, Err: err}
	}
	if r.nothing {
		return Page{Stream: stream, End: true, Last: -1, NextCount: count}, 0, nil
	}
	r.options.pageSize = int32(count)
	r.useMemory(false, paging.OnePage)
	defer r.memory.release(false)
	for searched := 0; ; {
		if err := r.read(ctx, 0); err != nil {
			return Page{Stream: stream, Next: r.next, End: r.end, Last: r.last, NextCount: count}, 0, err
		}
		page, err := r.page(count)
		asked = r.memory.pages.Asked()
		searched += asked
		again := r.before != nil || r.memory.pages.IsSearching() && searched < MaxPageSize
		if err != nil || len(page.Events) > 0 || page.End || !again {
			return page, asked, err
		}
	}
}

// ReadEvent reads one event: the event n for At(n), the next one for After(n), the last one for End, and event 0 for
// Start. In AllStreams, use AtPosition and AfterPosition in the same way. The error is ErrStreamNotFound if the stream
// does not exist, and ErrEventNotFound if the event is not written yet, or is truncated or removed.
func (c *Client) ReadEvent(ctx context.Context, stream string, at Checkpoint, opts ...ReadOption) (ResolvedEvent, error) {
	if stream == AllStreams {
		return c.readEventOfAll(ctx, at, opts)
	}
	const op = "read event"
	o, err := c.readOptions(stream, opts)
	number := int64(-1)
	if err == nil && !at.IsEnd() {
		at, _, err = firstCheckpoint(stream, at, false)
		number = at.number()
	} else if err == nil {
		err = checkStream(stream)
	}
	if err == nil {
		err = c.transport.Enter(ctx, o.nested)
	}
	if err != nil {
		return ResolvedEvent{}, &OpError{Op: op, Stream: stream, Err: err}
	}
	defer c.transport.Leave(o.nested)
	request := &messages.EventRead{Stream: stream, Number: number, ResolveLinks: !o.rawLinks, RequireLeader: !o.anyNode}
	call := c.transport.Begin(request, o.credentials)
	defer call.Recycle()
	if err := call.Do(ctx); err != nil {
		return ResolvedEvent{}, callError(call, op, stream, err)
	}
	e, err := decodeEventRead(call.Answer.Body)
	if err != nil {
		return ResolvedEvent{}, callError(call, op, stream, err)
	}
	return e, nil
}

// readEventOfAll reads an event of AllStreams.
func (c *Client) readEventOfAll(ctx context.Context, at Checkpoint, opts []ReadOption) (ResolvedEvent, error) {
	opts = slices.Clip(opts)
	if at.IsEnd() {
		opts = append(opts, Backward())
	}
	page, err := c.ReadPage(ctx, AllStreams, at, 1, opts...)
	if err != nil {
		return ResolvedEvent{}, renameOp(err, "read event", AllStreams)
	}
	p, isPosition := at.Position()
	if len(page.Events) == 0 || isPosition && !at.Exclusive() && page.Events[0].Position != p {
		return ResolvedEvent{}, &OpError{Op: "read event", Stream: AllStreams, Err: ErrEventNotFound}
	}
	return page.Events[0], nil
}

func decodeEventRead(body []byte) (ResolvedEvent, error) {
	var m messages.EventReadCompleted
	if err := m.Decode(body, nil); err != nil {
		return ResolvedEvent{}, fmt.Errorf("%w: %w", ErrProtocol, err)
	}
	switch m.Result {
	case messages.ReadEventSuccess:
		e := DecodeEvent(&m.Event)
		if e.empty() { // servers return it for a metadata stream that was never written
			return ResolvedEvent{}, ErrEventNotFound
		}
		return e, nil
	case messages.ReadEventNotFound:
		return ResolvedEvent{}, ErrEventNotFound
	case messages.ReadEventNoStream:
		return ResolvedEvent{}, ErrStreamNotFound
	case messages.ReadEventStreamDeleted:
		return ResolvedEvent{}, ErrStreamDeleted
	case messages.ReadEventAccessDenied:
		return ResolvedEvent{}, ErrAccessDenied
	case messages.ReadEventError:
		return ResolvedEvent{}, &ServerError{Command: messages.ReadEvent, Message: m.Error}
	}
	return ResolvedEvent{}, fmt.Errorf("%w: result %s %s", ErrProtocol, m.Result, m.Error)
}
