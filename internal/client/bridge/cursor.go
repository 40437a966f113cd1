package bridge

import (
	"context"
	"errors"
	"io"
	"math"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// A cursor keeps a call of Read open between the pages of a long read. Our client names one in its requests, and says how many
// events the call may read after the page. If the next request begins where the page has ended, the bridge fills it from the
// same call. A cursor is only a cache: each request is complete, and gets a new call if the old one is gone.

const (
	// StreamingBuffer is the Config.CallBuffer for long reads. A call receives at most this many bytes per round trip.
	StreamingBuffer = 16 << 20
	// maxCursors is how many calls of a bridge may wait for the client. Other long reads have a call for each page.
	maxCursors = 4
	// cursorTime is how long a call waits for the next request.
	cursorTime = 5 * time.Second
)

// cursor has the call that a page is filled from. A request that names none has a temporary one.
type cursor struct {
	id     int64              // 0 for a temporary one
	ctx    context.Context    //nolint:containedctx // the life of the cursor
	cancel context.CancelFunc // of ctx
	idle   *time.Timer        // closes the cursor; nil while a request has it. Guarded by Bridge.mu

	// Only for the request that has the cursor:
	call     *call // nil if none is open
	endCall  context.CancelCauseFunc
	left     int64    // how many more events the call may have
	drains   bool     // the call ends right after its last event
	next     place    // of the request that continues the last page
	previous Position // of the last event of the call, if it reads an index; endOfAll before the first
	isAtEnd  bool     // the last page has reached the end of $all
	searches bool     // the filter is sparse, so the calls are subscriptions
	logEnd   Position // the last event of the log when such a call began
}

// place has what must be the same for a request to continue a page. The client never changes the rest.
type place struct {
	sender
	command messages.Command
	from    Position // for a stream, Commit is the event number
}

// takeCursor gives a request its cursor. The read loop calls it, so that a later closeCursor finds the cursor.
func (r *request) takeCursor() {
	if r.cursor = &r.temporary; r.cfg.OwnClient {
		r.part, r.isPartOfRead = tcpext.ParsePart(r.body)
	}
	id := r.part.Cursor
	if id == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.cursors[id]; c != nil && c.idle != nil {
		c.idle.Stop()
		r.cursor, c.idle = c, nil
		return
	}
	r.removeCursor(id) // the client has given up the request that has it
	if r.part.Ahead == 0 || len(r.cursors) == maxCursors {
		r.part.Ahead = 0
		return
	}
	r.cursor = &cursor{id: id}
	r.cursor.ctx, r.cursor.cancel = context.WithCancel(r.ctx)
	r.cursors[id] = r.cursor
}

// returnCursor ends the use of the request's cursor. It may be called more than once.
func (r *request) returnCursor() {
	b, c := r.Bridge, r.cursor
	if r.cursor = nil; c == nil {
		return
	}
	if c.id == 0 {
		c.closeCall()
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.cursors[c.id] != c {
		c.closeCall()
		return
	}
	var idle *time.Timer
	idle = time.AfterFunc(cursorTime, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if c.idle == idle {
			b.removeCursor(c.id)
		}
	})
	c.idle = idle
}

// removeCursor is called with mu held. A request that has the cursor ends, and closes the call itself.
func (b *Bridge) removeCursor(id int64) {
	c := b.cursors[id]
	if c == nil {
		return
	}
	delete(b.cursors, id)
	if c.cancel(); c.idle != nil {
		c.idle.Stop()
		c.idle = nil
		c.closeCall()
	}
}

func (b *Bridge) closeCursor(f *messages.Frame) error {
	p, _ := tcpext.ParsePart(f.Body)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.removeCursor(p.Cursor)
	return nil
}

// closeCursors is called when the bridge has ended.
func (b *Bridge) closeCursors() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id := range b.cursors {
		b.removeCursor(id)
	}
}

func (c *cursor) closeCall() {
	if c.call != nil {
		c.call.close()
	}
	if c.endCall != nil {
		c.endCall(nil)
	}
	c.call, c.endCall = nil, nil
}

// continues reports whether the request begins where the last page of its cursor has ended.
func (r *request) continues(from Position) bool {
	return r.cursor.next == place{r.sender, r.command, from}
}

// endPage notes where the next page begins.
func (r *request) endPage(next Position) { r.cursor.next = place{r.sender, r.command, next} }

// pageSource has what differs between the kinds of pages.
type pageSource struct {
	from Position
	// options returns those of a new call, and how many events the page needs from it.
	options func() (o *readOptions, count int64, err error)
	// visit is called when request.got has a reply. It returns false if the page is complete.
	visit func() bool
	// hasMoved reports whether the page can be sent as it is.
	hasMoved func() bool
	// patience is optional. The call is canceled with errSparse if the page is not complete after this time.
	patience time.Duration
}

// fill fills a page from the call of the cursor, or from a new one. isEnd says that there are no further events. If a call is
// interrupted, the page ends early.
func (r *request) fill(ctx context.Context, s *pageSource) (isEnd bool, err error) {
	c := r.cursor
	for resumed := c.call != nil && r.continues(s.from) && !c.call.link.isGone(); ; resumed = false {
		c.next = place{}
		err := r.fillOnce(ctx, s, resumed)
		if err == nil {
			return false, nil
		}
		c.closeCall()
		switch {
		case errors.Is(err, io.EOF) && !c.searches:
			return c.left > 0, nil
		case ctx.Err() != nil:
			return false, errNoReply
		case errors.Is(err, errSparse):
			return false, err
		case s.hasMoved() && (resumed || isInterrupted(err)):
			return false, nil
		case !resumed && errors.Is(err, io.EOF):
			return false, errEndedEarly
		case !resumed:
			return false, err
		}
	}
}

func (r *request) fillOnce(ctx context.Context, s *pageSource, resumed bool) error {
	c := r.cursor
	var open func() error // nil for a call that is resumed
	switch {
	case resumed:
	case c.id != 0:
		open = r.prepareCall(c.ctx, s) //nolint:contextcheck // the call outlives the request
	default:
		open = r.prepareCall(ctx, s)
	}
	endCall := c.endCall
	if c.id != 0 {
		defer context.AfterFunc(ctx, func() { endCall(nil) })()
	}
	if s.patience > 0 {
		defer time.AfterFunc(s.patience, func() { endCall(errSparse) }).Stop()
	}
	if open != nil {
		if err := open(); err != nil {
			return err
		}
	}
	for {
		if err := r.receive(c.call); err != nil {
			return err
		}
		if r.got.Content == rpc.HasEvent {
			c.left--
		}
		// The end of a call has the last number of a stream, and proxies log a call that is canceled.
		if more := s.visit(); c.left < 0 || c.left > 0 && !more || c.left == 0 && !c.drains {
			if c.left <= 0 {
				c.closeCall()
			}
			return nil
		}
	}
}

// prepareCall closes the call of the cursor, and returns what opens the next one. endCall is valid before, because a node may
// send no headers until it has an event.
func (r *request) prepareCall(ctx context.Context, s *pageSource) (open func() error) {
	c := r.cursor
	if c.closeCall(); c.id != 0 || s.patience > 0 {
		ctx, c.endCall = context.WithCancelCause(ctx)
	}
	return func() error { return r.openPage(ctx, s) }
}

func (r *request) openPage(ctx context.Context, s *pageSource) error {
	o, count, err := s.options()
	if err != nil {
		return err
	}
	c := r.cursor
	if c.left = math.MaxInt64; count != subscribing {
		count = min(count+r.part.Ahead, math.MaxInt32)
		c.left = count
	}
	c.previous = endOfAll
	c.drains = o.GetFilter() == nil // with a filter, a node goes on until it finds one more match
	if c.call, err = r.openRead(ctx, o, count); err == nil {
		c.call.isLong = r.part.Ahead > 0
	}
	return err
}
