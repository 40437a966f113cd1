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

// heldTurn is a transaction's lock on one stream. It blocks other writers to that stream, but only in this process.
type heldTurn struct {
	stream string
	// calling lets waiting writers see for how long application code has been running under this lock. It holds the
	// start time in Unix nanoseconds, or 0 if none is running.
	calling *atomic.Int64
	isLost  func() bool // reports whether the lock was revoked because application code exceeded Engine.CallTimeout
	end     func()
}

// takeTurn locks a stream. It joins the stream's queue of writers, and once at the front, stays there until released.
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

// take locks the given streams of a transaction, unless they are all locked already.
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

// setCalling starts or stops the clock that limits how long application code may run while a transaction holds its
// stream locks. After Engine.CallTimeout, other writers stop waiting for those locks.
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
