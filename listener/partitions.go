package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
	"github.com/goeventstore/eventstore/internal/app/shares"
	"github.com/goeventstore/eventstore/internal/base/panics"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// sharing runs this instance's share of the partitions, for one call of Run. Only the goroutine of Run calls its methods, apart from work.
type sharing struct {
	*Listener
	seats   *seats
	workers *shares.Coordinator[int, layout]
	pages   *sharedpages.Cache

	layout   layout          // as it was last read
	share    []int           // the partitions that it should have
	delivery context.Context //nolint:containedctx // ends when a pause begins, and is nil once all instances have paused

	isOffered []atomic.Bool
	ends      []panics.Relay
	fail      context.CancelFunc // ends Run
	errs      []error            // of each partition
}

// runPartitions splits the listener unless that is done, and runs partitions. It does both again after a reset.
func (l *Listener) runPartitions(ctx context.Context) (err error) {
	ctx, fail := context.WithCancel(ctx)
	n := len(l.parts)
	s := &sharing{
		Listener: l, seats: newSeats(l.settings), workers: shares.NewCoordinator[int, layout](), fail: fail,
		pages: l.newPages(), isOffered: make([]atomic.Bool, n), ends: make([]panics.Relay, n+1), errs: make([]error, n),
	}
	var reader sync.WaitGroup
	reader.Go(func() { s.relay(n, func() { l.runOwnFanout(ctx) }) })
	defer func() { // also after a panic
		fail()
		s.workers.Stop(0)
		s.endDelivery(ctx)
		reader.Wait()
		s.pages.Close()
		s.seats.leave(bookkeeping.Mark(ctx))
		for i := range s.ends {
			s.ends[i].Raise()
		}
		err = cmp.Or(cmp.Or(s.errs...), err)
	}()
	for {
		err = s.awaitSplit(ctx)
		if !errors.Is(err, errSplit) {
			return err
		}
		err = s.runShare(ctx)
		if !errors.Is(err, errCheckpointMoved) {
			return err
		}
	}
}

// relay calls f, and ends Run if that panics.
func (s *sharing) relay(end int, f func()) {
	onReturn := s.fail
	defer func() { onReturn() }()
	s.ends[end].Run(func() {
		f()
		onReturn = func() {}
	})
}

func (l *Listener) newPages() *sharedpages.Cache {
	pages := sharedpages.NewCache(l.client, l.cfg.Stream, l.pageOptions()...)
	pages.Route = l.route
	return pages
}

// runOwnFanout supplies the partitions with live events, unless Config.Fanout does. While it fails they read the events themselves.
func (l *Listener) runOwnFanout(ctx context.Context) {
	fanout := l.parts[0].cfg.Fanout
	for waits := pause.Endless(l.cfg.Backoff()); l.cfg.Fanout == nil && fanout.Run(ctx) != nil; {
		if pause.For(ctx, waits.NextBackOff()) != nil {
			return
		}
	}
}

// awaitSplit returns errSplit once the listener has partitions and OnInit has returned.
func (s *sharing) awaitSplit(ctx context.Context) error {
	whole, err := s.sinks.ids.loadWhole(bookkeeping.Mark(ctx), s.cfg.Store)
	switch {
	case errors.Is(err, errPartitions):
		return err
	case whole.layout.partitions != 0 && s.cfg.OnInit == nil:
		return errSplit
	}
	return s.follow(ctx)
}

// runShare calls step until ctx ends or the listener is whole again.
func (s *sharing) runShare(ctx context.Context) error {
	defer s.workers.Stop(s.cfg.LeaseTTL)
	for ctx.Err() == nil {
		changed := s.tracker.snapshot().changed
		wait, err := s.step(ctx)
		switch {
		case err == nil:
			s.problems.solved(storeFails)
		case ctx.Err() != nil:
			return nil
		case isFinal(err), errors.Is(err, errCheckpointMoved):
			return err
		default:
			s.seats.restartClocks()
			s.problems.report(storeFails, err)
		}
		s.tracker.setError(err)
		s.pages.Trim()
		s.workers.Wait(ctx, wait, changed)
	}
	return nil
}

// step reads the store, starts and ends workers, and writes the own seat. It returns how long the next step can wait.
//
// An instance acts only on what its seat said before it read the others. So of two that decide at the same time, one sees the other.
func (s *sharing) step(ctx context.Context) (wait time.Duration, err error) {
	wait = min(s.cfg.LeaseTTL/10, resetCheck)
	if s.delivery == nil {
		s.delivery, _ = s.pauser.startDelivery(ctx)
	}
	asking, cancel := context.WithTimeout(bookkeeping.Mark(ctx), s.cfg.LeaseTTL/2)
	defer cancel()
	if err := s.read(asking); err != nil {
		if s.pauses() {
			s.workers.EndAll()
		}
		return wait, err
	}
	isPaused := s.pauses() || s.seats.others(func(other *seat) bool { return other.Pauses })
	next, isWaiting := s.assign(ctx, isPaused)
	hasOthersWorking := s.seats.others(func(other *seat) bool { return !other.IsPaused })
	if next.Pauses && s.seats.own.Pauses && next.IsPaused && !hasOthersWorking {
		s.endDelivery(ctx)
	}
	s.publish(isPaused)
	hasChanged, err := s.seats.write(asking, &next)
	switch {
	case hasChanged:
		wait = 0
	case isWaiting, next.Pauses && s.delivery != nil:
		wait /= 10
	}
	return wait, err
}

func (s *sharing) read(ctx context.Context) error {
	whole, err := s.sinks.ids.loadWhole(ctx, s.cfg.Store)
	if err == nil && whole.layout.partitions == 0 {
		err = errCheckpointMoved
	}
	if err == nil {
		err = s.seats.read(ctx)
	}
	if err == nil {
		s.layout, s.share = whole.layout, s.seats.share()
	}
	return err
}

func (s *sharing) pauses() bool { return s.delivery == nil || s.delivery.Err() != nil }

func (s *sharing) endDelivery(ctx context.Context) {
	if s.delivery != nil {
		s.delivery = nil
		s.pauser.endDelivery(ctx, nil, nil)
	}
}

// assign starts and ends workers, and returns the next own seat. isWaiting says that another instance still has a partition of this one.
func (s *sharing) assign(ctx context.Context, isPaused bool) (next seat, isWaiting bool) {
	own := &s.seats.own
	next = seat{ID: own.ID, TTL: s.cfg.LeaseTTL.Milliseconds(), Partitions: s.share, Pauses: s.pauses(), IsPaused: isPaused}
	for number, part := range s.parts {
		isOwn, wasRunning := slices.Contains(s.share, number), s.workers.IsRunning(number)
		isElsewhere := s.seats.others(func(other *seat) bool { return slices.Contains(other.Partitions, number) })
		isReturned := isOwn && slices.Contains(own.Offers, number) // there is no other instance
		if isElsewhere || isReturned {
			s.isOffered[number].Store(false)
		}
		isOffered := s.isOffered[number].Load()
		mayStart := slices.Contains(own.Partitions, number) && !own.IsPaused && !isElsewhere && !isOffered
		mayRun := wasRunning || mayStart
		var job layout
		if isOwn && mayRun && !isPaused {
			job = s.layout
		}
		s.workers.Assign(ctx, number, job, func() shares.Work { return s.newWork(number) })
		isRunning := s.workers.IsRunning(number)
		switch {
		case isOffered:
			next.Offers = append(next.Offers, number)
			next.Partitions = slices.DeleteFunc(slices.Clone(next.Partitions), func(p int) bool { return p == number })
		case isRunning && !isOwn:
			next.Partitions = append(slices.Clip(next.Partitions), number)
		case !isRunning && !isOwn:
			part.problems.forgetAll()
		}
		status := part.tracker.report()
		next.Handled += status.Handled
		next.HasProblem = next.HasProblem || s.cfg.Report && status.Problem != ""
		next.IsPaused = next.IsPaused && !isRunning
		isWaiting = isWaiting || isOwn && isElsewhere
	}
	if len(next.Partitions) == 0 {
		next.Partitions = nil // as after a read
	}
	return next, isWaiting
}

// publish tells Status and the reports what this step has found.
func (s *sharing) publish(isPaused bool) {
	list, own := s.seats.taken()
	reporter := max(0, slices.IndexFunc(list, func(other seat) bool { return other.HasProblem }))
	view := crew{isPaused: isPaused, reports: reporter == own}
	for i := range list {
		view.handled += list[i].Handled
	}
	s.crew.Store(&view)
	state := StateFollowing
	if isPaused || len(s.share) == 0 {
		state = StateWaiting
	}
	if !s.pauses() {
		s.tracker.update(func(status *Status) { status.State = state })
	}
}

func (s *sharing) newWork(number int) shares.Work {
	part, delivery := s.parts[number], s.delivery
	part.pauser.request(false)
	if delivery.Err() != nil { // a pause has begun during this step
		part.pauser.request(true)
	}
	s.caughtUp.set(number, false)
	return shares.Work{
		Run: func(ctx context.Context) { s.relay(number, func() { s.work(ctx, part) }) },
		Finish: func(ctx context.Context) {
			part.pauser.request(true)
			_, _, _ = part.pauser.awaitDeliveryEnd(ctx) // the log has the error of a save
		},
		Limit: s.cfg.LeaseTTL,
	}
}

// work runs a partition until ctx ends or it gives way.
func (s *sharing) work(ctx context.Context, part *Listener) {
	number := part.part.number
	defer part.tracker.noteWaiting()
	defer s.caughtUp.set(number, true)
	part.part.pages = s.pages.For(number)
	err := part.follow(ctx)
	switch {
	case errors.Is(err, errGiveWay):
		s.isOffered[number].Store(true)
	case err != nil:
		s.errs[number] = fmt.Errorf("partition %d: %w", number, err)
		s.fail()
	}
}
