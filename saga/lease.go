package saga

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/listener"
)

// sharedLease lets the lanes of calls work under the lease of the lane of steps; see sagalink.Role.
type sharedLease struct {
	saga        *Saga
	longestCall time.Duration // the longest timeout of a call
	calls       atomic.Int64  // how many are under way

	mu      sync.Mutex
	term    *term         // nil while this replica does not have the lease
	changed chan struct{} // is closed and replaced when a term begins or ends
}

// term is one period in which this replica has the lease.
type term struct {
	ctx     context.Context //nolint:containedctx // it lasts as long as the term
	members sync.WaitGroup  // the lanes that work in this term, and its background work

	firstOffer time.Time // when the leader first wanted to hand the lease over; sharedLease.mu guards it
}

var errRunsAlone = invalid("the listener belongs to a saga: call Run of the saga")

// lead implements sagalink.Role.Lead.
func (l *sharedLease) lead(ctx context.Context, lease sagalink.Store) (end func(), _ error) {
	s := l.saga
	if !s.isRunning.Load() {
		return nil, errRunsAlone
	}

	takeover := &takeover{saga: s, lease: lease}
	if err := s.retry(ctx, "take over its listeners", takeover.moveListeners); err != nil {
		return nil, err
	}

	ctx, stop := context.WithCancel(ctx)
	t := &term{ctx: ctx}
	t.members.Go(func() { takeover.settle(ctx) })
	if _, isExclusive := lease.(listener.Lease); isExclusive && len(s.steps.steps) > 0 {
		t.members.Go(func() { takeover.findLastMark(ctx) })
	}
	l.setTerm(t)

	return func() {
		l.setTerm(nil)
		stop()
		t.members.Wait()
		s.marks.setKnown(false) // another replica may write marks now
	}, nil
}

func (l *sharedLease) setTerm(t *term) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.term = t
	close(l.changed)
	l.changed = make(chan struct{})
}

// mayHandOver implements sagalink.Role.MayHandOver. A step that keeps failing offers the lease about once a minute,
// which would interrupt a slow call each time. So the offer is put off until no call is under way, or those that were
// under way at first have had their time.
func (l *sharedLease) mayHandOver() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	t := l.term
	t.firstOffer = cmp.Or(t.firstOffer, time.Now())
	return l.calls.Load() == 0 || time.Since(t.firstOffer) > l.longestCall
}

// join implements sagalink.Role.Join.
func (l *sharedLease) join(ctx context.Context) (_ context.Context, leave func(), _ error) {
	if !l.saga.isRunning.Load() {
		return nil, nil, errRunsAlone
	}

	for {
		l.mu.Lock()
		t, changed := l.term, l.changed
		isOpen := t != nil && t.ctx.Err() == nil
		if isOpen {
			t.members.Add(1)
		}
		l.mu.Unlock()

		if isOpen {
			return t.ctx, t.members.Done, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
	}
}
