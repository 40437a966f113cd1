package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// scheduler looks at the aggregates whose time has come, and stores their decisions. It works in rounds, so that all
// looks of a round share what must be known before a decision.
type scheduler struct {
	deadline *deadline
	backlog  backlog
	reports  *reporter

	known     *horizon // from the last round that needed a new one
	refreshed time.Time
}

// horizon is a time that the server's clock has reached, with the commands that earlier events still had to cause.
type horizon struct {
	at      instant
	waiting waiting
}

// roundInterval is the least time between two rounds that ask the server for its time.
const roundInterval = 20 * time.Millisecond

// These are the longest pauses between two looks at an aggregate that gets no event. A command may well have none.
const (
	pauseForSteps     = time.Second
	pauseAfterFailure = 30 * time.Second
)

// longestSleep lets the scheduler notice within a second that the clock was set forward.
const longestSleep = time.Second

func (s *scheduler) run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()

	slots := make(chan struct{}, workers) // each running look holds one
	times := &s.deadline.times
	timer := time.NewTimer(longestSleep)
	defer timer.Stop()

	for ctx.Err() == nil {
		tasks, next := times.take()
		if len(tasks) > 0 {
			s.runRound(ctx, tasks, &running, slots)
			continue
		}

		timer.Reset(min(time.Until(time.UnixMilli(int64(next))), longestSleep))
		select {
		case <-timer.C:
		case <-times.wake:
		case <-ctx.Done():
		}
	}
	return nil
}

var errClockBehind = errors.New("the clock of the server has not reached the time yet")

func (s *scheduler) runRound(ctx context.Context, tasks []task, running *sync.WaitGroup, slots chan struct{}) {
	times := &s.deadline.times
	h, err := s.horizonFor(ctx, tasks)

	// Each replica takes equal times in another order, so that they share the work instead of racing for each
	// aggregate.
	rand.Shuffle(len(tasks), func(i, j int) { tasks[i], tasks[j] = tasks[j], tasks[i] })
	slices.SortStableFunc(tasks, func(a, b task) int { return cmp.Compare(a.at, b.at) })

	for _, t := range tasks {
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			times.postpone(t.look, pauseAfterFailure, err)
		case t.at > h.at:
			times.postponeUntil(t.look, now()+min(t.at-h.at, 1000), errClockBehind)
		default:
			slots <- struct{}{}
			running.Go(func() {
				defer func() { <-slots }()
				s.deadline.look(ctx, t, h.waiting)
			})
		}
	}
}

// horizonFor returns a horizon for a round. An earlier one will do if it lies after all times of the round, because no
// event can be stored before it any more. A retry gets a new one, in which the steps may have got further.
func (s *scheduler) horizonFor(ctx context.Context, tasks []task) (*horizon, error) {
	latest, hasRetry := never, false
	for _, t := range tasks {
		latest = max(latest, t.at)
		hasRetry = hasRetry || t.isRetry
	}
	if s.known != nil && s.known.at >= latest && !hasRetry {
		return s.known, nil
	}

	_ = pause.For(ctx, roundInterval-time.Since(s.refreshed))
	s.refreshed = time.Now()

	err := withTimeout(ctx, func(ctx context.Context) error {
		last, err := s.lastOfLogAfter(ctx, latest)
		if err != nil {
			return err
		}

		waiting, err := s.backlog.upTo(ctx, last.Checkpoint())
		if err == nil {
			s.known = &horizon{at: instantOf(last.Original().Created), waiting: waiting}
		}
		return err
	})
	return s.known, err
}

// lastOfLogAfter returns the last event of the log, whose time the server's clock has reached. If that is before at, it
// stores a report to get a newer one.
func (s *scheduler) lastOfLogAfter(ctx context.Context, at instant) (eventstore.ResolvedEvent, error) {
	server := s.deadline.saga.server
	last, err := server.lastOfLog(ctx)
	if err != nil || instantOf(last.Original().Created) >= at {
		return last, err
	}

	if err := s.reports.write(ctx, s.deadline.times.count()); err != nil {
		return last, fmt.Errorf("read the clock of the server: %w", err)
	}
	return server.lastOfLog(ctx)
}

// look runs the decision of an aggregate if it is due, and tells the timetable what comes next.
func (d *deadline) look(ctx context.Context, t task, w waiting) {
	if d.times.dropUnlessDue(t.look) {
		return
	}

	var next instant
	err := withTimeout(ctx, func(ctx context.Context) (err error) {
		err = w.check(ctx, d.saga, d.category.StreamOf(t.key), t.at)
		if err == nil {
			next, err = d.decideIfDue(ctx, t.key, t.at)
		}

		if isDeleted(ctx, d.category, t.key, err) {
			return nil
		}
		return err
	})

	switch {
	case errors.Is(err, errWaits):
		d.times.postpone(t.look, pauseForSteps, err)
	case err != nil:
		d.times.postpone(t.look, pauseAfterFailure, err)
	default:
		d.times.finish(t.look, next)
	}
}

// decideIfDue stores the decision of an aggregate whose time is not after reached, and returns never. If it has a later
// time, it returns that.
func (d *deadline) decideIfDue(ctx context.Context, key string, reached instant) (next instant, _ error) {
	var events []any
	sameTime, err := d.states.Decide(ctx, key, func(due time.Time, value any) []any {
		now := time.Now().UTC()
		next = firstInstantAfter(due)
		events = nil

		if next != never && next <= min(reached, instantOf(now)) {
			next = never
			events = d.decide(value, now)
		}
		return events
	})
	if err != nil {
		return never, err
	}

	if sameTime != nil && hasOtherTypes(d.decide(*sameTime, time.Now().UTC()), events) {
		d.saga.logger().WarnContext(ctx, "a deadline has a second decision for the same time, which will not run",
			slog.String("deadline", d.fullName), slog.String("stream", d.category.StreamOf(key)),
			slog.String("advice", "declare one deadline for each purpose"))
	}
	return next, nil
}

// hasOtherTypes reports whether a second decision has events, and is not just the first one again.
func hasOtherTypes(second, first []any) bool {
	hasSameType := func(a, b any) bool { return reflect.TypeOf(a) == reflect.TypeOf(b) }
	return len(second) > 0 && !slices.EqualFunc(second, first, hasSameType)
}
