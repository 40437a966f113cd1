package saga

import (
	"context"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/listener"
)

// sharedLease lets the lanes of calls work under the lease of the lane of steps; see sagalink.Role.
type sharedLease struct {
	saga        *Saga
	longestCall time.Duration // the longest timeout of a call

	mu      sync.Mutex
	term    *term         // nil while this replica does not have the lease
	changed chan struct{} // is closed and replaced when a term begins
}

// term is one period in which this replica has the lease.
type term struct {
	ctx     context.Context //nolint:containedctx // it lasts as long as the term
	members sync.WaitGroup  // the lanes that work in this term, and its background work
	calls   sync.WaitGroup  // the calls that are under way
}

// callGrace is how long a call may take beyond its timeout, to store its outcome.
const callGrace = 5 * time.Second

var errRunsAlone = invalid("the listener belongs to a saga: call Run of the saga")

func newSharedLease(s *Saga) *sharedLease {
	return &sharedLease{saga: s, changed: make(chan struct{})}
}

// lead implements sagalink.Role.Lead.
func (l *sharedLease) lead(ctx context.Context, lease sagalink.Store) (end func(isHandover bool), _ error) {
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

	return func(isHandover bool) {
		l.setTerm(nil)
		if isHandover {
			l.awaitCalls(t)
		}

		stop()
		t.members.Wait()
		s.marks.forget()
	}, nil
}

func (l *sharedLease) setTerm(t *term) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.term = t
	close(l.changed)
	l.changed = make(chan struct{})
}

// awaitCalls lets the calls of a term finish. A step that keeps failing hands the lease over about once a minute, and a
// slow call would otherwise be interrupted each time.
func (l *sharedLease) awaitCalls(t *term) {
	ctx, stop := context.WithTimeout(t.ctx, l.longestCall+callGrace)
	defer stop()

	t.members.Go(func() {
		t.calls.Wait()
		stop()
	})
	<-ctx.Done()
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

// whileCalling runs a call as a part of the present term. During a handover it starts none, and waits until the lane is
// stopped. Outside of Run, as in package listenertest, it just runs the call.
func (l *sharedLease) whileCalling(ctx context.Context, call func() error) error {
	l.mu.Lock()
	t := l.term
	if t != nil {
		t.calls.Add(1)
		defer t.calls.Done()
	}
	l.mu.Unlock()

	if t == nil && l.saga.isRunning.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return call()
}
