package eventstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/mark"
)

// recordMark identifies a record that a reader has passed.
type recordMark = mark.Mark[Checkpoint]

// markOf returns the mark of an event.
func markOf(e *ResolvedEvent) recordMark {
	o := e.Original()
	m := recordMark{At: At(o.Number), ID: o.ID, IsLarge: len(o.Data)+len(o.Metadata) >= mark.LargeRecord}
	if e.All {
		m.At, m.Created = AtPosition(e.Position), o.Created.UnixMilli()
	}
	if e.Link != nil && e.Event != nil {
		m.SetTarget(e.Link.Data, e.Event.ID, len(e.Event.Data)+len(e.Event.Metadata))
	}
	return m
}

// historyCheck finds out whether a server still has a record of a stream or of AllStreams. It always reads without a filter,
// because a filter can select an index that lags behind the log.
type historyCheck struct {
	c      *Client
	stream string
	call   callOptions
}

func (h historyCheck) options(more ...ReadOption) []ReadOption {
	return append(more, callOption(func(o *callOptions) { *o = h.call }))
}

// compare implements the method Check of mark.Checker.
func (h historyCheck) compare(ctx context.Context, m recordMark) (mark.Verdict, error) {
	if m.IsLarge {
		done, err := h.c.transport.EnterLargeRead(ctx)
		if err != nil {
			return mark.Unknown, err
		}
		defer done()
	}
	opts := h.options()
	if m.Target == uuid.Nil {
		opts = h.options(RawLinks())
	}
	read := h.readStream
	if h.stream == AllStreams {
		read = h.readAll
	}
	page, err := read(ctx, m.At, opts)
	number, isNumber := m.At.Number()
	switch {
	case errors.Is(err, ErrHistoryChanged):
		return mark.Changed, err
	case errors.Is(err, ErrStreamDeleted):
		return mark.Gone, nil
	case err != nil:
		return mark.Unknown, err
	case isNumber && page.Last < number, !isNumber && len(page.Events) == 0:
		return mark.Unreached, nil
	case len(page.Events) == 0, m.IsZero():
		return mark.Gone, nil
	}
	found := markOf(&page.Events[0])
	want, got := m.ID, found.ID
	if m.Target != uuid.Nil && found.Target != uuid.Nil {
		want, got = m.Target, found.Target
	}
	switch {
	case found.At != m.At:
		return h.compareTimes(ctx, m, page.Events[0].Checkpoint())
	case got != want:
		return mark.Changed, fmt.Errorf("%w: the event %v of %q had the id %v, but now has %v", ErrHistoryChanged, m.At, h.stream, want, got)
	}
	return mark.Same, nil
}

// compareTimes decides about a record that is missing. After a scavenge, a server answers a read in the middle of a record
// with the next one, as it does for a record that was removed. But only in another history does a newer record come before it.
// The times of a transaction say nothing, because its events are written before its commit.
func (h historyCheck) compareTimes(ctx context.Context, m recordMark, next Checkpoint) (mark.Verdict, error) {
	at, _ := m.At.Position()
	if m.Created <= 0 || at.Commit != at.Prepare {
		return mark.Gone, nil
	}
	page, err := h.c.ReadPage(ctx, AllStreams, next, 1, h.options(RawLinks(), Backward())...)
	if err != nil {
		return mark.Unknown, err
	}
	if len(page.Events) == 0 || page.Events[0].Original().Created.UnixMilli() <= m.Created {
		return mark.Gone, nil
	}
	return mark.Changed, fmt.Errorf("%w: the event %v of %s was written at %v, but the event before this position is from %v",
		ErrHistoryChanged, m.At, AllStreams, time.UnixMilli(m.Created).UTC(), page.Events[0].Original().Created)
}

// readStream returns a page with the record of a stream at a checkpoint, if there is one.
func (h historyCheck) readStream(ctx context.Context, at Checkpoint, opts []ReadOption) (Page, error) {
	e, err := h.c.ReadEvent(ctx, h.stream, at, opts...) // over gRPC, a page needs more calls
	if err == nil {
		return Page{Events: []ResolvedEvent{e}, Last: e.Original().Number}, nil
	}
	if !errors.Is(err, ErrEventNotFound) && !errors.Is(err, ErrStreamNotFound) {
		return Page{}, err
	}
	page, err := h.c.ReadPage(ctx, h.stream, at, 1, opts...)
	if errors.Is(err, ErrStreamNotFound) { // Last is valid all the same
		err = nil
	}
	return page, err
}

// Most servers report a position in the middle of a record in the same way as a temporary failure, and with texts that
// differ between versions. So a position is invalid if it is refused so many times while both ends of the log can be
// read. The start counts because a server may keep its old records in an archive.
const (
	refusals     = 5
	refusalPause = 150 * time.Millisecond
)

// readAll reads the first record of AllStreams at or after a checkpoint. If the position is invalid, the error matches
// ErrHistoryChanged.
func (h historyCheck) readAll(ctx context.Context, at Checkpoint, opts []ReadOption) (Page, error) {
	for attempt := 1; ; attempt++ {
		page, refusal := h.c.ReadPage(ctx, AllStreams, at, 1, opts...)
		var reply *ServerError
		if !errors.As(refusal, &reply) {
			return page, refusal
		}
		last, err := h.c.ReadEvent(ctx, AllStreams, End, opts...)
		if err != nil {
			return page, refusal
		}
		if order, _ := last.Checkpoint().Compare(at); order < 0 {
			return Page{}, nil
		}
		if _, err := h.c.ReadPage(ctx, AllStreams, Start, 1, opts...); err != nil {
			return page, refusal
		}
		if attempt == refusals { // without %w, because readers retry a ServerError
			return page, fmt.Errorf("%w: no record of %s begins %v; the server says: %s", ErrHistoryChanged, AllStreams, at, reply.Message)
		}
		if err := pause.For(ctx, refusalPause); err != nil {
			return page, err
		}
	}
}

// confirm returns the connection on which the server has confirmed that a read may continue after a mark.
func (h historyCheck) confirm(ctx context.Context, m recordMark) (connection int64, err error) {
	for waited := time.Duration(0); ; {
		connection = h.c.transport.Connection()
		verdict, err := h.compare(ctx, m)
		switch {
		case err != nil:
			return 0, err
		case connection != h.c.transport.Connection():
			continue
		case verdict.Holds():
			return connection, nil
		case waited >= mark.LagTimeout:
			return 0, fmt.Errorf("%w: the read has returned the event %v, but after a reconnect %q ends before it", ErrHistoryChanged, m.At, h.stream)
		}
		if err := pause.For(ctx, mark.LagPause); err != nil {
			return 0, err
		}
		waited += mark.LagPause
	}
}
