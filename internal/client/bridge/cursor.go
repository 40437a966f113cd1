package bridge

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// A cursor keeps a call of Read open between the pages of a long read. Our client names one in its requests, and says
// how many events the call may read after the page. A cursor is only a cache: each request is complete, and gets a new
// call unless it begins where the last page has ended.
//
//	state   event                                         next state
//	in use  the page is complete                          idle
//	idle    the next request names the cursor             in use
//	idle    cursorTime passes                             closed
//	any     the client closes it, or the bridge ends      closed
//	in use  the client gives up and repeats its request   closed
//
// A request that stops the timer of an idle cursor owns its call. Otherwise the timer closes it.

const (
	// StreamingBuffer is the Config.CallBuffer for long reads. A call receives at most this many bytes per round trip.
	StreamingBuffer = 16 << 20
	// maxCursors is how many calls of a bridge may wait for the client. Other long reads have a call for each page.
	maxCursors = 4
	// cursorTime is how long a call waits for the next request.
	cursorTime = 5 * time.Second
)

// cursor has the source of a page. A request that names none has a temporary one.
type cursor struct {
	source
	id     int64              // 0 for a temporary one
	probe  int64              // the result of askForProbe after its last new call
	ctx    context.Context    //nolint:containedctx // the life of the cursor
	cancel context.CancelFunc // of ctx
	idle   *time.Timer        // runs while no request has the cursor
}

// takeCursor gives a request its cursor. The read loop calls it, so that a later closeCursor finds the cursor.
func (r *request) takeCursor() {
	r.temporary = cursor{ctx: r.ctx}
	r.cursor = &r.temporary
	if r.cfg.OwnClient {
		r.part, r.isPartOfRead = tcpext.ParsePart(r.body)
	}
	b := r.Bridge
	id := r.part.Cursor
	if id == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	c := b.cursors[id]
	if c != nil && c.idle.Stop() {
		r.cursor = c
		return
	}
	b.removeCursor(c)
	if r.part.Ahead == 0 || len(b.cursors) == maxCursors {
		r.part.Ahead = 0
		return
	}
	c = &cursor{id: id}
	c.ctx, c.cancel = context.WithCancel(b.ctx)
	c.idle = time.AfterFunc(cursorTime, func() {
		b.mu.Lock()
		b.removeCursor(c)
		b.mu.Unlock()
		c.reset()
	})
	c.idle.Stop()
	r.cursor = c
	b.cursors[id] = c
}

// returnCursor ends the use of the request's cursor. It may be called more than once.
func (r *request) returnCursor() {
	c := r.cursor
	if c == nil {
		return
	}
	r.cursor = nil
	isKept := c.id != 0 && r.keepCursor(c)
	if !isKept {
		c.reset()
	}
}

// keepCursor makes a cursor idle, unless it was closed while it was in use.
func (b *Bridge) keepCursor(c *cursor) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	isOpen := b.cursors[c.id] == c
	if isOpen {
		c.idle.Reset(cursorTime)
	}
	return isOpen
}

// removeCursor is called with mu held. c may be nil. A request that has the cursor ends, and closes the call itself.
func (b *Bridge) removeCursor(c *cursor) {
	if c == nil || b.cursors[c.id] != c {
		return
	}
	delete(b.cursors, c.id)
	c.cancel()
	if c.idle.Stop() {
		c.idle.Reset(0) // closing a call can wait for the socket, which the read loop must not
	}
}

func (b *Bridge) closeCursor(f *messages.Frame) error {
	p, _ := tcpext.ParsePart(f.Body)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.removeCursor(b.cursors[p.Cursor])
	return nil
}

// closeCursors is called when the bridge has ended.
func (b *Bridge) closeCursors() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, c := range b.cursors {
		b.removeCursor(c)
	}
}
