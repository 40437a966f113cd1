package bridge

import (
	"context"
	"errors"
	"io"
	"math"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/messages"
)

// source is the call that pages are filled from, with all that is known about it. Each new call begins with the zero value.
type source struct {
	call    *call // nil if none is open
	endCall context.CancelCauseFunc
	next    place // of the request that continues the last page

	searches bool     // the call is a subscription, because the filter is sparse
	drains   bool     // it has no filter, so it ends right after its last event
	left     int64    // how many more events it may have
	previous Position // of its last event, if it reads an index; endOfAll before the first
	isAtEnd  bool     // it has ended at the end of $all, which only an empty page can tell the client
	logEnd   Position // the last event of the log before a filtered call began
}

// place has what must be the same for a request to continue a page. The client never changes the rest.
type place struct {
	sender
	command messages.Command
	index   string
	from    Position // for a stream, Commit is the event number
}

func (s *source) reset() {
	if s.call != nil {
		s.call.close()
	}
	if s.endCall != nil {
		s.endCall(nil)
	}
	*s = source{}
}

// beginPage drops the source of the cursor, unless the page continues the last one.
func (r *request) beginPage(index string, from Position) {
	c := r.cursor
	isGone := c.call != nil && c.call.link.isGone()
	if isGone || c.next != (place{r.sender, r.command, index, from}) {
		c.reset()
	}
	c.next = place{}
}

// endPage notes where the next page begins.
func (r *request) endPage(index string, next Position) {
	r.cursor.next = place{r.sender, r.command, index, next}
}

// filler has what differs between the kinds of pages.
type filler struct {
	// options returns those of a new call, and how many events the page needs from it.
	options func() (o *readOptions, count int64, err error)
	// visit is called when request.got has a reply. It returns false if the page is complete.
	visit func() bool
	// hasMoved reports whether the page can be sent as it is.
	hasMoved func() bool
	// patience is optional. The call is canceled with errSparse if the page is not complete after this time.
	patience patience
}

// patience is how long a filtered read may take before the bridge searches instead.
type patience struct {
	usual time.Duration // 0 for no limit
	// longest applies while large replies are arriving. On a slow link, one of them may be the next match, and each attempt would
	// give it up and download it again.
	longest time.Duration
}

// endWhenSparse calls endCall when the patience is over, unless stop is called before.
func (b *Bridge) endWhenSparse(ctx context.Context, p patience, endCall context.CancelCauseFunc) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	latest, window := time.Now().Add(p.longest), p.usual/3
	timer := time.AfterFunc(p.usual-window, func() {
		for isArriving := true; isArriving; {
			before := b.partialReads.Load()
			if pause.For(ctx, window) != nil {
				return
			}
			isArriving = b.partialReads.Load() != before && time.Now().Before(latest)
		}
		endCall(errSparse)
	})
	return func() {
		timer.Stop()
		cancel()
	}
}

// fill fills a page from the call of the cursor, or from a new one. isEnd says that there are no further events. If a call is
// interrupted, the page ends early.
func (r *request) fill(ctx context.Context, f *filler) (isEnd bool, err error) {
	c := r.cursor
	isResumed := c.call != nil
	err = r.fillFromCall(ctx, f)
	if err == nil {
		return false, nil
	}
	isEOF, searches, left := errors.Is(err, io.EOF), c.searches, c.left
	c.reset()
	mayEndEarly := isResumed || IsInterrupted(err)
	switch {
	case isEOF && !searches:
		return left > 0, nil
	case ctx.Err() != nil:
		return false, ErrNoReply
	case errors.Is(err, errSparse):
		return false, err
	case mayEndEarly && f.hasMoved():
		return false, nil
	case isResumed:
		return r.fill(ctx, f)
	case isEOF:
		return false, ErrEndedEarly
	}
	return false, err
}

func (r *request) fillFromCall(ctx context.Context, f *filler) error {
	c := r.cursor
	var life context.Context // of a new call, which outlives the request
	if c.call == nil {
		c.reset()
		life, c.endCall = context.WithCancelCause(c.ctx)
	}
	endCall := c.endCall // it must work before the call is open, because a node may send no headers until it has an event
	defer context.AfterFunc(ctx, func() { endCall(nil) })()
	if f.patience.usual > 0 {
		defer r.endWhenSparse(ctx, f.patience, endCall)()
	}
	if c.call == nil {
		if err := r.openSource(life, f); err != nil { //nolint:contextcheck // the call outlives the request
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
		wantsMore := f.visit()
		switch {
		case c.left == 0 && c.drains: // the end of a call has the last number of a stream, and proxies log a call that is canceled
		case c.left <= 0:
			c.reset()
			return nil
		case !wantsMore:
			return nil
		}
	}
}

func (r *request) openSource(ctx context.Context, f *filler) error {
	o, count, err := f.options()
	if err != nil {
		return err
	}
	c := r.cursor
	c.searches, c.drains, c.left, c.previous = count == subscribing, o.GetFilter() == nil, math.MaxInt64, endOfAll
	if !c.searches {
		count = min(count+r.part.Ahead, math.MaxInt32)
		c.left = count
	}
	c.call, err = r.openRead(ctx, o, count)
	if err == nil {
		c.call.isLong = r.part.Ahead > 0
	}
	return err
}
