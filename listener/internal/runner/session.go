package runner

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/listener/internal/cursor"
	"github.com/goeventstore/eventstore/listener/internal/ending"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
	"github.com/goeventstore/eventstore/listener/internal/timing"
	"github.com/goeventstore/eventstore/subscription"
)

// session is the work of a runner during one subscription. Its fields belong to the goroutine of run, except that
// reader and pastEnd belong to whichever goroutine receives events. The watchers read only fields that no longer
// change, and call interrupt.
type session struct {
	*Runner
	store       settings.Store // the lease, if there are leases
	sink        sink
	sharesLease bool // a standby may be waiting for that lease

	// deliveryCtx is done when no more events may be delivered.
	deliveryCtx  context.Context //nolint:containedctx // a session lasts no longer than this context
	stopDelivery context.CancelFunc
	interruption atomic.Pointer[ending.End] // the argument of the first call of interrupt
	pastEnd      pastEnd                    // set before an interruption with ending.Recheck

	// The fields below are set once the state is loaded.
	layout checkpoints.Layout // how the listener was partitioned at load time; commits fail if that changes
	where  filters.Digest     // the filter that we save with our progress
	cursor cursor.Cursor
	saved  *lastSaved

	reader     reader
	onNotice   func(subscription.Notice) // gets the subscription's state changes, such as "caught up"
	isCaughtUp bool                      // the subscription has caught up, and not fallen behind since
	unhandled  int                       // how many events the parallel loop has queued or is handling

	// waitCtx is derived from deliveryCtx and limits the wait for the next event: it also expires when a save is due.
	waitCtx    context.Context //nolint:containedctx // see deliveryCtx
	cancelWait context.CancelFunc
}

func (r *Runner) newSession(deliveryCtx context.Context, store settings.Store, to sink) *session {
	s := &session{Runner: r, store: store, sink: to, sharesLease: r.mayHaveStandby(store), cancelWait: func() {}}
	s.deliveryCtx, s.stopDelivery = context.WithCancel(deliveryCtx)
	s.waitCtx = s.deliveryCtx
	return s
}

// run works until the delivery stops, and returns what happens next.
func (s *session) run(ctx context.Context) ending.End {
	end, saveErr := s.work(ctx)
	return s.decide(ctx, end, saveErr)
}

// work loads the state, subscribes at its position, handles events until deliveryCtx is done, and saves any unsaved
// progress. It returns why it has stopped, and the error of the last save.
func (s *session) work(ctx context.Context) (_ ending.End, saveErr error) {
	defer s.stopDelivery()
	stopWatchingHealth := watch(ctx, s.watchHealth)
	defer stopWatchingHealth()

	own, err := s.load(ctx)
	if err != nil {
		return s.endWith(err), nil
	}
	if own.Layout.IsSplit() && !s.cfg.IsPartition() {
		return ending.End{Next: ending.Split}, nil
	}

	err = s.subscribe(ctx, &own)
	if err != nil {
		return s.endWith(err), nil
	}
	defer s.unsubscribe()
	stopWatching := watch(ctx, s.watchHandler, s.tracker.WatchEnd, s.watchCheckpoint, s.watchProgress)
	defer stopWatching()

	err = s.prepare(ctx, &own)
	switch {
	case err != nil:
		return s.endWith(err), nil
	case s.cfg.Partitions > 0 && !s.cfg.IsPartition():
		err = s.split(s.deliveryCtx, own.StoredWhere)
		if err != nil {
			return s.endWith(errkind.FromStore(fmt.Errorf("create the partitions: %w", err))), nil
		}
		return ending.End{Next: ending.Split}, nil
	case s.cfg.Parallel > 1:
		err = newParallel(s).loop(ctx)
	default:
		err = newSerial(s).loop(ctx)
	}

	err = s.confirmGap(ctx, err)
	saveErr = s.saveAtTheEnd(ctx, err)
	return s.endWith(err), saveErr
}

// interrupt stops the delivery, and has the session end in the given way. It has no effect if the delivery has stopped
// already. Any goroutine may call it.
func (s *session) interrupt(end ending.End) {
	if s.deliveryCtx.Err() == nil && s.interruption.CompareAndSwap(nil, &end) {
		s.stopDelivery()
	}
}

// endWith returns why the session has stopped: for an error of its own, or else for an interruption, a pause or a stop.
func (s *session) endWith(err error) ending.End {
	err = timing.UnlessCanceled(s.deliveryCtx, err)
	if interruption := s.interruption.Load(); err == nil && interruption != nil {
		return *interruption
	}
	return ending.With(err)
}

// deliveryError returns an error once we must stop delivering events. It checks both ctx and its child, deliveryCtx,
// because a cancellation reaches the child a moment later. In that moment we could deliver one event too many.
func (s *session) deliveryError(ctx context.Context) error {
	return cmp.Or(s.deliveryCtx.Err(), ctx.Err())
}

// position returns the checkpoint after the last handled event.
func (s *session) position() eventstore.Checkpoint { return s.cursor.Point().Checkpoint }

// expected returns the state that we believe is in the checkpoint store. Each transaction checks it for conflicts.
func (s *session) expected() states.Expected {
	return states.Expected{Layout: s.layout, At: s.position(), Held: s.heldQueue.ref(), Where: s.where}
}

func (s *session) newStep(events []eventstore.ResolvedEvent) step {
	return step{retrier: &s.retrier, sink: s.sink, heldQueue: s.heldQueue, before: s.expected(), events: events}
}

// reportNotice records whether the subscription is caught up, and passes its notice to the program's callbacks.
func (s *session) reportNotice(ctx context.Context, n subscription.Notice) {
	if n.Kind == subscription.NoticeCaughtUp {
		s.isCaughtUp = true
		s.tracker.RecordNoBacklog()
		s.clearStaleProblems()
	}
	if n.Kind == subscription.NoticeFellBehind {
		s.isCaughtUp = false
	}

	s.caller.Begin() // so that we report a callback that hangs; it blocks events just as a handler would
	defer s.caller.End()
	if s.host.OnNotice != nil {
		s.host.OnNotice(n)
	}
	if n.Kind == subscription.NoticeCaughtUp && s.host.OnCaughtUp != nil {
		s.host.OnCaughtUp(ctx)
	}
}

// clearStaleProblems removes failures that no longer apply from the listener's status. A successful retry usually does
// that. But there is no retry if another instance has dealt with the event, or an operator has removed it.
//
// Call it only after catching up. Right after subscribing, a stuck handler would look healthy until it failed again.
func (s *session) clearStaleProblems() {
	if s.unhandled == 0 {
		s.problems.Clear(problems.HandlerFails)
		s.problems.Clear(problems.HoldsTooMany)
	}
	if !s.cursor.IsUnsaved() {
		s.problems.Clear(problems.SaveFails)
	}
}
