package listener

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
	"github.com/goeventstore/eventstore/internal/app/shares"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// sharing runs this instance's share of the partitions, for one call of Run. Only the goroutine of Run calls its methods, apart
// from work.
type sharing struct {
	*Listener
	seats   *seats
	workers *shares.Coordinator[*Listener, layout] // that of the whole listener calls OnInit and splits it
	pages   *sharedpages.Cache

	layout    layout          // as it was last read
	share     []int           // the partitions that it should have
	delivery  context.Context //nolint:containedctx // ends when a pause begins, and is nil once all instances have paused
	hasFailed bool            // the last step

	hasStarted atomic.Bool // OnInit has returned
	isOffered  []atomic.Bool
}

func (l *Listener) runPartitions(ctx context.Context) error {
	s := &sharing{
		Listener: l, seats: newSeats(l.settings), workers: shares.NewCoordinator[*Listener, layout](),
		pages: sharedpages.NewCache(l.client, l.cfg.Stream, l.pageOptions()...), isOffered: make([]atomic.Bool, len(l.parts)),
	}
	s.pages.Route = l.route
	s.hasStarted.Store(l.cfg.OnInit == nil)
	l.crew.Store(new(crew))
	defer s.seats.leave(bookkeeping.Mark(ctx))
	defer s.endDelivery(ctx)
	return s.workers.Run(ctx, s.step, 0, s.runOwnFanout, s.pages.Run)
}

// runOwnFanout supplies the partitions with live events, unless Config.Fanout does. While it fails they read the events themselves.
func (s *sharing) runOwnFanout(ctx context.Context) {
	for waits := pause.Endless(s.cfg.Backoff()); s.cfg.Fanout == nil && ctx.Err() == nil; _ = pause.For(ctx, waits.NextBackOff()) {
		err := s.parts[0].cfg.Fanout.Run(ctx) // it logs its error
		if errors.Is(err, eventstore.ErrHistoryChanged) {
			s.workers.Fail(changedError(err, s.cfg.Name))
			return
		}
	}
}

// step implements shares.Step. While the store fails, the workers continue under their leases.
func (s *sharing) step(ctx context.Context) (time.Duration, <-chan struct{}, error) {
	changed := s.tracker.snapshot().changed
	wait, err := s.coordinate(ctx)
	switch {
	case ctx.Err() != nil:
	case isFinal(err):
		return 0, nil, err
	case err != nil:
		s.seats.restartClocks()
		s.tracker.noteProblem(storeFails, err)
	case s.hasFailed:
		s.problems.solved(storeFails)
		s.tracker.setError(nil)
	}
	s.hasFailed = err != nil
	return wait, changed, nil //nolint:nilerr // the next step tries again
}

// coordinate reads the store, starts and ends workers, and writes the own seat. It returns how long the next step can wait.
//
// An instance acts only on what its seat said before it read the others. So of two that decide at the same time, one sees the other.
func (s *sharing) coordinate(ctx context.Context) (wait time.Duration, err error) {
	wait = min(s.cfg.LeaseTTL/10, resetCheck)
	s.resumeIfAsked(ctx)
	asking, cancel := context.WithTimeout(bookkeeping.Mark(ctx), s.cfg.LeaseTTL/2)
	defer cancel()
	wasSplitting := s.workers.IsRunning(s.Listener)
	whole, err := s.sinks.ids.loadWhole(asking, s.cfg.Store)
	if err == nil {
		err = s.seats.read(asking)
	}
	if err != nil {
		return wait, err
	}
	s.layout, s.share = whole.layout, s.seats.share()
	switch {
	case s.layout.partitions != 0 && s.hasStarted.Load():
		s.workers.Assign(ctx, s.Listener, layout{}, nil)
	case !wasSplitting: // otherwise it may have succeeded since the read
		s.workers.Assign(ctx, s.Listener, layout{partitions: len(s.parts)}, func() shares.Work { return s.newWork(ctx, s.Listener) })
	}
	isPaused := s.pauses() || s.seats.others(func(other *seat) bool { return other.Pauses })
	s.assign(ctx, isPaused)
	next := s.nextSeat(isPaused)
	hasOthersWorking := s.seats.others(func(other *seat) bool { return !other.IsPaused })
	if next.Pauses && s.seats.own.Pauses && next.IsPaused && !hasOthersWorking {
		s.endDelivery(ctx)
	}
	s.publish(isPaused)
	hasChanged, err := s.seats.write(asking, &next)
	switch {
	case hasChanged:
		wait = 0
	case slices.ContainsFunc(s.share, s.seats.isElsewhere), next.Pauses && s.delivery != nil:
		wait /= 10
	case s.layout.partitions == 0: // another instance may be splitting it
		wait /= 2
	}
	return wait, err
}

func (s *sharing) pauses() bool { return s.delivery == nil || s.delivery.Err() != nil }

// resumeIfAsked also ends a pause that was never complete, for example because a handler hangs.
func (s *sharing) resumeIfAsked(ctx context.Context) {
	isPausing := s.delivery != nil && s.pauser.isRequested()
	if !s.pauses() || isPausing {
		return
	}
	delivery, _ := s.pauser.startDelivery(ctx)
	if delivery != nil {
		s.workers.EndAll() // they have paused themselves
		s.delivery = delivery
	}
}

func (s *sharing) endDelivery(ctx context.Context) {
	if s.delivery != nil {
		s.delivery = nil
		s.pauser.endDelivery(ctx, nil, nil)
	}
}

// assign starts and ends the workers of the partitions.
func (s *sharing) assign(ctx context.Context, isPaused bool) {
	for number, part := range s.parts { // before the first one starts, and catches up
		if !s.workers.IsRunning(part) {
			s.caughtUp.set(number, !slices.Contains(s.share, number))
		}
	}
	own := &s.seats.own
	for number, part := range s.parts {
		isOwn, isElsewhere := slices.Contains(s.share, number), s.seats.isElsewhere(number)
		isReturned := isOwn && slices.Contains(own.Offers, number) // there is no other instance
		if isElsewhere || isReturned {
			s.isOffered[number].Store(false)
		}
		mayStart := slices.Contains(own.Partitions, number) && !own.IsPaused && !isElsewhere
		mayRun := s.workers.IsRunning(part) || (mayStart && !s.isOffered[number].Load())
		var job layout
		if isOwn && mayRun && !isPaused {
			job = s.layout
		}
		s.workers.Assign(ctx, part, job, func() shares.Work { return s.newPartitionWork(ctx, part) })
	}
}

// nextSeat describes the workers for the other instances. Those with a problem come last in the claims, and so are given up
// first, since a new instance may have the fix.
func (s *sharing) nextSeat(isPaused bool) seat {
	next := seat{ID: s.seats.own.ID, TTL: s.cfg.LeaseTTL.Milliseconds(), IsStarting: !s.hasStarted.Load(), Pauses: s.pauses(), IsPaused: isPaused}
	var healthy, failing, leaving []int
	for number, part := range s.parts {
		isOwn, isRunning, status := slices.Contains(s.share, number), s.workers.IsRunning(part), part.tracker.report()
		switch {
		case s.isOffered[number].Load():
			next.Offers = append(next.Offers, number)
		case isOwn && status.Problem == "":
			healthy = append(healthy, number)
		case isOwn:
			failing = append(failing, number)
		case isRunning:
			leaving = append(leaving, number)
		default:
			part.problems.forgetAll()
		}
		next.Handled += status.Handled
		next.IsPaused = next.IsPaused && !isRunning
	}
	next.Partitions = slices.Concat(healthy, failing, leaving)
	next.HasProblem = s.cfg.Report && len(failing)+len(next.Offers) > 0
	return next
}

// publish tells Status and the reports what this step has found.
func (s *sharing) publish(isPaused bool) {
	list, own := s.seats.taken()
	isSplit := s.layout.partitions != 0
	reporter := max(0, slices.IndexFunc(list, func(other seat) bool { return other.HasProblem }))
	view := crew{isPaused: isPaused, reports: reporter == own && isSplit}
	for i := range list {
		view.handled += list[i].Handled
	}
	s.crew.Store(&view)
	state := StateFollowing
	if isPaused || len(s.share) == 0 || !isSplit {
		state = StateWaiting
	}
	if !s.pauses() {
		s.tracker.update(func(status *Status) { status.State = state })
	}
}

// newWork returns work that ends at once when it is told to. runCtx ends when all work does.
func (s *sharing) newWork(runCtx context.Context, l *Listener) shares.Work {
	return shares.Work{Run: func(ctx context.Context) { s.work(ctx, runCtx, l) }, Finish: func(context.Context) {}}
}

func (s *sharing) newPartitionWork(runCtx context.Context, part *Listener) shares.Work {
	part.pauser.request(false)
	if s.pauses() { // since this step has looked
		part.pauser.request(true)
	}
	part.part.pages = s.pages.For(part.part.number)
	s.caughtUp.set(part.part.number, false)
	work := s.newWork(runCtx, part)
	work.Limit, work.Finish = s.cfg.LeaseTTL, func(ctx context.Context) {
		part.pauser.request(true)
		_ = part.pauser.awaitDeliveryEnd(ctx) // then the context of the handler ends
	}
	return work
}

// work runs a partition, or the whole listener until it is split.
func (s *sharing) work(ctx, runCtx context.Context, l *Listener) {
	err := l.follow(ctx)
	if l.part != nil {
		l.tracker.noteWaiting()
	} else {
		l.problems.forgetAll() // another instance may have split it
		l.tracker.setError(nil)
	}
	switch {
	case errors.Is(err, errSplit):
		s.hasStarted.Store(true)
	case errors.Is(err, errGiveWay):
		s.isOffered[l.part.number].Store(true)
	case err != nil && ctx.Err() != nil && runCtx.Err() == nil: // the next owner repeats what was not saved
		l.problems.report(saveFails, err)
	case err != nil && l.part != nil:
		s.workers.Fail(fmt.Errorf("partition %d: %w", l.part.number, err))
	case err != nil:
		s.workers.Fail(err)
	}
}
