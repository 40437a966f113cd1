package eventstore

import (
	"context"
	"errors"
	"fmt"
)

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
