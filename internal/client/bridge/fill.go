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

// source holds the gRPC Read call that supplies the events for pages, and its state. It is zeroed for each new call.
type source struct {
	call       *call // nil if none is open
	cancelCall context.CancelCauseFunc
	next       pageStart // is where the previous page stopped; a page that starts there can reuse the call

	// searches is true if the gRPC call is a subscription rather than a plain read. We subscribe when a filter rarely
	// matches. A plain read would stay silent between matches, but a subscription keeps reporting its progress.
	searches bool
	// drains is set if we let the server end the call after the last event, instead of canceling it. Proxies log
	// canceled calls as errors. We do cancel filtered reads, because the server can be slow to end those.
	drains   bool
	left     int64    // how many more events the call may deliver
	previous Position // position of the latest event read from an index, to check the order; initially endOfAll
	isAtEnd  bool     // is true if we have reached the end of the log, so the next page will be empty
	logEnd   Position // is the newest log position that we knew of when this filtered read began
}

// pageStart identifies a read and a position in it. We compare two of them to see whether a page request continues
// where the previous page stopped. Options that never change during a read are left out.
type pageStart struct {
	sender
	command messages.Command
	index   string
	from    Position // a position in the global log; when reading one stream, Commit holds the event number
}

func (s *source) reset() {
	if s.call != nil {
		s.call.close()
	}
	if s.cancelCall != nil {
		s.cancelCall(nil)
	}
	*s = source{}
}

// beginPage closes the gRPC call left open by the previous page, unless this page can continue from it. For that, the
// page must start where the previous one stopped, and the connection must not be shutting down.
func (r *request) beginPage(index string, from Position) {
	c := r.cursor
	isGone := c.call != nil && c.call.link.isGone()
	if isGone || c.next != (pageStart{r.sender, r.command, index, from}) {
		c.reset()
	}
	c.next = pageStart{}
}

// endPage records where the next page starts, so that a request for that page can reuse the open gRPC call.
func (r *request) endPage(index string, next Position) {
	r.cursor.next = pageStart{r.sender, r.command, index, next}
}

// filler holds the callbacks that differ between kinds of page, such as a page of one stream or of the whole log.
type filler struct {
	// options returns the options for a new Read call, and how many events the page needs from that call.
	options func() (o *readOptions, count int64, err error)
	// visit handles the reply in request.got. It returns false if the page is complete.
	visit func() bool
	// hasMoved reports whether we have made any progress on this page. If so, it is worth sending even if incomplete.
	hasMoved func() bool
	// timeout is optional. If the page is not complete within this timeout, the call is canceled with errSparse.
	timeout sparseTimeout
}

// sparseTimeout limits how long a filtered read may take before we assume that matches are rare, and subscribe instead.
type sparseTimeout struct {
	usual time.Duration // is the normal time limit; 0 means no limit
	// longest is an extended time limit, which applies while a large reply is still downloading. Otherwise, on a slow
	// network, we might cancel the download of a large matching event on every attempt.
	longest time.Duration
}

// cancelWhenSparse starts a timer that cancels a filtered read if it takes too long. Call stop to disarm the timer.
func (b *Bridge) cancelWhenSparse(ctx context.Context, p sparseTimeout, cancelCall context.CancelCauseFunc) (stop func()) {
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
		cancelCall(errSparse)
	})
	return func() {
		timer.Stop()
		cancel()
	}
}

// fill reads one page of events, reusing the previous page's gRPC call if that is still open. isEnd reports that there
// are no further events. If the call is interrupted, the page may be shorter than requested.
func (r *request) fill(ctx context.Context, f *filler) (isEnd bool, err error) {
	c := r.cursor
	isResumed := c.call != nil
	err = r.fillFromCall(ctx, f)
	if err == nil {
		return false, nil
	}

	isEOF := errors.Is(err, io.EOF)
	searches := c.searches
	left := c.left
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

// fillFromCall fills a page from a single gRPC Read call, handing each reply to f.visit until the page is complete or
// the call stops. It opens a new call unless the previous page has left one open.
func (r *request) fillFromCall(ctx context.Context, f *filler) error {
	c := r.cursor
	var life context.Context // the context of a new call, which outlives the request
	if c.call == nil {
		c.reset()
		life, c.cancelCall = context.WithCancelCause(c.ctx)
	}

	// Set up cancellation first. Opening the call can block, as a node may send no headers until it has an event.
	cancelCall := c.cancelCall
	defer context.AfterFunc(ctx, func() { cancelCall(nil) })()
	if f.timeout.usual > 0 {
		defer r.cancelWhenSparse(ctx, f.timeout, cancelCall)()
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
		// We have all the events, but read on until the node ends the call. The stream's last event number comes only
		// at the end, and proxies would log a cancellation as an error.
		case c.left == 0 && c.drains:
		case c.left <= 0:
			c.reset()
			return nil
		case !wantsMore:
			return nil
		}
	}
}

// openSource starts a gRPC Read call that asks for this page's events, plus as many more as we may read ahead.
func (r *request) openSource(ctx context.Context, f *filler) error {
	o, count, err := f.options()
	if err != nil {
		return err
	}

	c := r.cursor
	c.searches = count == subscribing
	c.drains = o.GetFilter() == nil
	c.left = math.MaxInt64
	c.previous = endOfAll
	if !c.searches {
		count = min(count+r.part.Ahead, math.MaxInt32)
		c.left = count
	}

	c.call, err = r.openRead(ctx, o, count)
	if err != nil {
		return err
	}
	c.call.isLong = r.part.Ahead > 0
	return nil
}
