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

// trail is what a read knows about the history that it has passed. A server closes its connections before it truncates its
// log, so all pages of one connection belong to one history.
type trail struct {
	connection int64      // on which the pages have arrived; 0 before the first
	mark       recordMark // of the last event that was returned, or of a later record
	resume     Checkpoint // where the mark allows a read with a filter to continue
	wasCut     bool       // the read has continued on a new connection
}

// pass moves the trail behind an event that the caller gets.
func (t *trail) pass(e *ResolvedEvent) { t.mark, t.resume = markOf(e), e.Checkpoint() }

// read makes the next page the current one. left is how many events the caller still wants, or 0 for all.
//
// The client repeats a request on a new connection, which may lead to a server with other events. So a page counts only if
// the server has confirmed the mark on the same connection.
func (r *pageReader) read(ctx context.Context, left int64) error {
	for {
		if r.reliesOnConnection() && r.trail.connection != r.c.transport.Connection() {
			if err := r.resumeTrail(ctx); err != nil {
				return err
			}
		}
		from, isFirst := r.next, !r.reliesOnConnection()
		err := r.readPage(ctx, left)
		if !r.memory.hasReply {
			return err
		}
		connection := r.memory.call.Connection()
		if !isFirst && connection != r.trail.connection {
			r.dropPage(from)
			continue
		}
		r.trail.connection = connection
		if err == nil && r.trail.wasCut {
			r.extendTrail(ctx)
		}
		return err
	}
}

// reliesOnConnection reports whether the next page builds on earlier replies: the read has returned events, or its filter has
// left out some.
func (r *pageReader) reliesOnConnection() bool {
	hasSearched := r.options.filter != nil && r.next != r.trail.resume
	return !r.trail.mark.IsZero() || hasSearched
}

// dropPage forgets the rest of the current page, and makes the next one begin at from.
func (r *pageReader) dropPage(from Checkpoint) {
	r.next, r.end, r.stuck, r.first = from, false, nil, ResolvedEvent{}
	r.memory.setPage(nil, false)
}

func (r *pageReader) historyCheck() historyCheck {
	return historyCheck{r.c, r.stream, r.options.callOptions}
}

// resumeTrail checks the mark on a new connection. A read with a filter also goes back to it, because another history can have
// matches among the records that the filter has left out since.
func (r *pageReader) resumeTrail(ctx context.Context) (err error) {
	r.memory.pages.DropAhead() // the new node may have answered it before it had the mark
	t := &r.trail
	connection := r.c.transport.Connection()
	if !t.mark.IsZero() {
		connection, err = r.historyCheck().confirm(ctx, t.mark)
	}
	switch {
	case errors.Is(err, ErrHistoryChanged):
		return &OpError{Op: "read", Stream: r.stream, Err: fmt.Errorf("%w; discard the events of this read and begin again", err)}
	case errors.As(err, new(*OpError)):
		return renameOp(err, "read", r.stream)
	case err != nil:
		return &OpError{Op: "read", Stream: r.stream, Err: err}
	}
	t.wasCut = t.connection != 0
	t.connection, r.last = connection, -1
	if r.options.filter != nil {
		r.next = t.resume
		r.chooseFilter()
	}
	return nil
}

// extendTrail moves the mark behind a page without a match. Otherwise a long search might never end on a network that loses
// connections. If the request fails, the mark stays where it is.
func (r *pageReader) extendTrail(ctx context.Context) {
	at, isPosition := r.next.Position()
	if r.options.filter == nil || r.hasEvents() || r.end || !isPosition {
		return
	}
	page, err := r.c.ReadPage(ctx, AllStreams, AtPosition(at), 1, r.historyCheck().options(RawLinks())...)
	if err == nil && len(page.Events) > 0 && r.trail.connection == r.c.transport.Connection() {
		r.trail.mark, r.trail.resume = markOf(&page.Events[0]), r.next
	}
}
