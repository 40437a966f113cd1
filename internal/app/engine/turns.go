package engine

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// turns holds a transaction's locks on its streams, sorted by stream name. All transactions lock in this order, so they
// cannot deadlock.
type turns []heldTurn

// heldTurn is a transaction's lock on one stream. This process's other callers for the stream wait until it is
// released.
type heldTurn struct {
	stream  string
	calling *atomic.Int64 // when the running application callback started, in Unix nanoseconds, or 0
	isLost  func() bool   // reports whether the queue has moved on, because Engine.CallTimeout ran out
	end     func()
}

// takeTurn locks a stream by waiting in its queue like any other caller, and then keeping the turn.
func (e *Engine[S]) takeTurn(ctx context.Context, stream string) (heldTurn, error) {
	c := &caller[S]{Request: Request[S]{Stream: stream}, ctx: ctx}
	c.alone = true
	if err := e.enter(c); err != nil {
		return heldTurn{}, err
	}
	if _, err := e.await(ctx, c); err != nil {
		return heldTurn{}, err
	}

	isLost := func() bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		return c.round.queue == nil
	}
	return heldTurn{stream, &c.calling, isLost, func() { e.leave(c) }}, nil //nolint:contextcheck // the queue goes on without this caller
}

// take makes sure that the streams of all parts are locked.
func (t *turns) take(ctx context.Context, parts []*part) error {
	isMissing := func(p *part) bool {
		i, found := slices.BinarySearchFunc(*t, p.stream, func(h heldTurn, stream string) int {
			return strings.Compare(h.stream, stream)
		})
		return !found || (*t)[i].isLost()
	}
	if !slices.ContainsFunc(parts, isMissing) {
		return nil
	}

	// Release everything first, so that the locks are always taken in order.
	slices.SortFunc(parts, func(a, b *part) int { return strings.Compare(a.stream, b.stream) })
	t.release()
	for _, p := range parts {
		h, err := p.take(ctx)
		if err != nil {
			return err
		}
		*t = append(*t, h)
	}
	return nil
}

// setCalling records whether application code is running. If that code runs for longer than Engine.CallTimeout, waiting
// callers may go ahead despite the locks.
func (t *turns) setCalling(isCalling bool) {
	var since int64
	if isCalling && len(*t) > 0 {
		since = time.Now().UnixNano()
	}
	for _, h := range *t {
		h.calling.Store(since)
	}
}

func (t *turns) release() {
	for _, h := range *t {
		h.end()
	}
	*t = nil
}
