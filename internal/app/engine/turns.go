package engine

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// turns are the turns that a transaction has in the queues of its streams, ordered by name. All transactions take them in
// this order, so they cannot deadlock.
type turns []heldTurn

// heldTurn is a round of its own that stores nothing. The other callers of its stream wait until it ends.
type heldTurn struct {
	stream  string
	calling *atomic.Int64 // see caller
	isLost  func() bool   // the queue has lost its patience
	end     func()
}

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

// take waits until it has the turns of these parts.
func (t *turns) take(ctx context.Context, parts []*part) error {
	isMissing := func(p *part) bool {
		i, found := slices.BinarySearchFunc(*t, p.stream, func(h heldTurn, stream string) int { return strings.Compare(h.stream, stream) })
		return !found || (*t)[i].isLost()
	}
	if !slices.ContainsFunc(parts, isMissing) {
		return nil
	}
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

// setCalling says whether a function of the program runs from now on, as in Turn.Call.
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
