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
		m.At = AtPosition(e.Position)
		m.SetCreated(o.Stream, o.Created)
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
	verdict, next, err := h.compareRecord(ctx, m)
	if next == nil || m.Created <= 0 {
		return verdict, err
	}
	return h.explainMissing(ctx, m, next)
}

// compareRecord reads the record of a mark. If the server returns a later one in its place, the verdict is Gone, and next is
// that record.
func (h historyCheck) compareRecord(ctx context.Context, m recordMark) (verdict mark.Verdict, next *ResolvedEvent, err error) {
	opts := h.options()
	if m.Target == uuid.Nil {
		opts = h.options(RawLinks())
	}
	read := h.readStream
	if h.stream == AllStreams {
		read = h.readAll
	}
	page, err := read(ctx, m.At, opts)
	if m.Target != uuid.Nil && errors.Is(err, ErrAccessDenied) {
		// A live link arrives with its target even if the user may not read that. The link's own ID must do then.
		page, err = read(ctx, m.At, h.options(RawLinks()))
	}
	number, isNumber := m.At.Number()
	switch {
	case errors.Is(err, ErrHistoryChanged):
		return mark.Changed, nil, err
	case errors.Is(err, ErrStreamDeleted):
		return mark.Gone, nil, nil
	case err != nil:
		return mark.Unknown, nil, err
	case isNumber && page.Last < number, !isNumber && len(page.Events) == 0:
		return mark.Unreached, nil, nil
	case len(page.Events) == 0, m.IsZero():
		return mark.Gone, nil, nil
	}
	found := markOf(&page.Events[0])
	want, got := m.ID, found.ID
	if m.Target != uuid.Nil && found.Target != uuid.Nil {
		want, got = m.Target, found.Target
	}
	switch {
	case found.At != m.At:
		return mark.Gone, &page.Events[0], nil
	case got != want:
		return mark.Changed, nil, fmt.Errorf("%w: the event %v of %q had the id %v, but now has %v", ErrHistoryChanged, m.At, h.stream, want, got)
	}
	return mark.Same, nil, nil
}

// explainMissing decides whether a record that AllStreams no longer has was scavenged or lost. A read at its position returns
// the next event in both cases, because after a restore or an election the server writes an epoch record, which reads skip,
// where the first lost event was.
//
// A read in the middle of the record tells them apart. A server accepts every position in a part of its log that it has
// scavenged, and elsewhere only those at which a record begins. See docs/maintainers/protocol.md, "Epochs and scavenged positions".
func (h historyCheck) explainMissing(ctx context.Context, m recordMark, next *ResolvedEvent) (mark.Verdict, error) {
	at, _ := m.At.Position()
	inside := Position{Commit: at.Prepare + 1, Prepare: at.Prepare + 1} // the commit of a transaction can be in another part
	_, err := h.readAll(ctx, AtPosition(inside), h.options(RawLinks()))
	if err == nil {
		return h.compareTimes(ctx, m, next)
	}
	if !errors.Is(err, ErrHistoryChanged) {
		return mark.Unknown, err
	}
	// Each node of a cluster scavenges on its own. If the client has moved from a node that has removed the record to one that
	// has not, the second node has refused the position. It still has the record then, so look for it once more.
	verdict, next, err := h.compareRecord(ctx, m)
	if next == nil {
		return verdict, err
	}
	return mark.Changed, fmt.Errorf("%w: %s no longer has the event %v with the id %v, although that part of the log was not scavenged",
		ErrHistoryChanged, AllStreams, m.At, m.ID)
}

// compareTimes decides about a record that is missing from a scavenged part of the log. A newer record comes before its position
// only in another history, unless the clock has gone back, as it does when a node with a slower clock becomes the leader. The
// times of a transaction say nothing, because its events are written before its commit.
func (h historyCheck) compareTimes(ctx context.Context, m recordMark, next *ResolvedEvent) (mark.Verdict, error) {
	at, _ := m.At.Position()
	if at.Commit != at.Prepare {
		return mark.Gone, nil
	}
	page, err := h.c.ReadPage(ctx, AllStreams, next.Checkpoint(), 1, h.options(RawLinks(), Backward())...)
	if err != nil {
		return mark.Unknown, err
	}
	if len(page.Events) == 0 {
		return mark.Gone, nil
	}
	before := page.Events[0].Original().Created
	hasClockGoneBack := next.Original().Created.Before(before)
	if before.UnixMilli() <= m.Created || hasClockGoneBack {
		return mark.Gone, nil
	}
	return mark.Changed, fmt.Errorf("%w: the event %v of %s was written at %v, but the event before this position is from %v",
		ErrHistoryChanged, m.At, AllStreams, time.UnixMilli(m.Created).UTC(), before)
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
