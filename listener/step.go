package listener

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/logtopic"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// retrier is what the steps of a listener share: the rules for retries, and where failures are reported.
type retrier struct {
	*settings
	tracker  *tracker
	problems *problems
	failures *failureLog
}

// step passes events to a sink, retries after a failure, and gives up as Config.OnFailure says. Runs, patches and
// replays all call their handlers through it. A failure is that of the first event.
//
// Its methods take two contexts. ctx is that of the handler. deliveryCtx ends the waits between attempts.
type step struct {
	*retrier
	sink   sink
	holder *holder // nil in a patch or a replay
	// meanwhile is called between two attempts, unless it is nil.
	meanwhile func(context.Context) error
	// mustNotSkip is set in a patch under RetryThenHold, which has no way to keep a key in order.
	mustNotSkip bool
	after       eventstore.Checkpoint // before the events
	events      []eventstore.ResolvedEvent

	result    progress // after a success
	attempts  int      // calls of the handler that have failed
	lastError error    // of the handler
	isGivenUp bool     // the last attempt has failed; next, the event is recorded
	recorded  guard    // of its record, once that is stored
	waits     backoff.BackOff
}

// do makes attempts until the event is handled or skipped, or the work must end.
func (s *step) do(ctx, deliveryCtx context.Context) error {
	for failure := s.attempt(ctx, deliveryCtx); failure != nil; failure = s.attempt(ctx, deliveryCtx) {
		if err := interruption(ctx, deliveryCtx, failure); err != nil {
			return err
		}
		d, err := s.nextWait(failure)
		if err == nil && d > 0 {
			err = pause.For(deliveryCtx, d)
		}
		if err == nil && s.meanwhile != nil {
			err = s.meanwhile(ctx)
		}
		if err != nil {
			return err
		}
	}
	s.problems.solved(handlerFails)
	return nil
}

// attempt calls the handler, or skips or holds an event that is given up. Errors of the store are not failures of an event,
// so it waits until the store works.
func (s *step) attempt(ctx, deliveryCtx context.Context) error {
	if s.isGivenUp {
		err := s.giveUp(ctx)
		if !errors.Is(err, errFull) { // otherwise the handler is the only way on
			return err
		}
	}
	err := s.untilStoreWorks(ctx, deliveryCtx, func() (err error) {
		s.result, err = s.holder.apply(ctx, deliveryCtx, s)
		if isStoreError(err) {
			s.nameEvent(storeFails)
		}
		return err
	})
	switch {
	case err == nil:
		s.problems.solved(holdsTooMany)
	case errors.Is(err, errFull):
		s.noteProblem(holdsTooMany, err)
	case interruption(ctx, deliveryCtx, err) == nil:
		s.nameEvent(handlerFails)
		s.tracker.noteFailure(handlerFails, err)
	}
	return err
}

func (s *step) nameEvent(p problem) { s.problems.setEvent(p, targetOf(&s.events[0]).String()) }

func (s *step) noteProblem(p problem, err error) {
	s.nameEvent(p)
	s.tracker.noteProblem(p, err)
}

// giveUp records the first event, and moves the checkpoint past it.
func (s *step) giveUp(ctx context.Context) (err error) {
	if s.cfg.OnFailure.action == hold && s.holder != nil {
		s.result, err = s.holder.holdFailed(ctx, s)
	} else {
		err = s.skip(ctx)
	}
	switch {
	case err == nil:
		s.problems.solved(storeFails)
		s.problems.solved(holdsTooMany)
	case errors.Is(err, errFull):
		s.noteProblem(holdsTooMany, err)
	case errors.As(err, new(*PanicError)): // of Config.Key
		s.noteProblem(handlerFails, err)
	case finalError(ctx, err) == nil:
		s.noteProblem(storeFails, err)
	}
	return err
}

// skip keeps the record when it tries again. A commit without a reply may have worked, and a replay may have handled the event since.
func (s *step) skip(ctx context.Context) (err error) {
	if s.recorded == nil {
		s.recorded, err = s.failures.add(ctx, s.events[0], s.attempts, s.lastError)
	}
	if err == nil {
		s.result, err = s.sink.skipTo(ctx, s.after, history.After(&s.events[0]), s.recorded)
	}
	if errors.Is(err, errVoid) {
		s.recorded = nil
	}
	if err != nil {
		return err
	}
	s.result.givenUp = 1
	o := s.events[0].Original()
	s.cfg.Logger.LogAttrs(logtopic.With(ctx, logtopic.SkippedEvent), slog.LevelWarn, "a listener gave up on an event",
		slog.String("listener", s.cfg.Name),
		slog.String("event", fmt.Sprintf("%d@%s", o.Number, o.Stream)), slog.Int("attempts", s.attempts),
		slog.Any("err", s.lastError), slog.String("recorded_in", s.failures.stream), invoke.Stack(s.lastError))
	return nil
}

// nextWait is called after a failed attempt. It returns how long to wait before the next one, or the error that ends
// the work.
func (s *step) nextWait(failure error) (time.Duration, error) {
	if errors.Is(failure, errFull) {
		return time.Second, nil
	}
	policy := s.cfg.OnFailure
	if s.waits == nil {
		s.waits = s.cfg.Backoff()
		if policy.attempts == 0 {
			s.waits = pause.Endless(s.waits)
		}
	}
	d := s.waits.NextBackOff()
	if s.isGivenUp {
		return d, nil // the event is lost if the link is not stored
	}
	s.attempts++
	s.lastError = failure
	if d != backoff.Stop && (policy.attempts == 0 || s.attempts < policy.attempts) {
		return d, nil
	}
	if policy.action == stop || s.mustNotSkip {
		return 0, s.handlerError(failure)
	}
	s.isGivenUp, s.waits = true, pause.Endless(s.cfg.Backoff())
	return 0, nil
}

func (s *step) handlerError(failure error) error {
	o := s.events[0].Original()
	return &HandlerError{Stream: o.Stream, Number: o.Number, Attempts: s.attempts, Err: failure}
}

// interruption returns an error if a failed attempt must neither count nor be repeated, because the work ends or pauses.
func interruption(ctx, deliveryCtx context.Context, failure error) error {
	err := finalError(ctx, failure)
	if err == nil && isStoreError(failure) {
		return deliveryCtx.Err()
	}
	return err
}

// finalError returns an error if the run must end, so that the failure is not retried.
func finalError(ctx context.Context, failure error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err() // the failure may be caused by the end of ctx; the next run handles the events again
	case errors.Is(failure, errCheckpointMoved), errors.Is(failure, errNoLease), errors.Is(failure, errBadStore), errors.Is(failure, errRecordMissing):
		return failure
	}
	return nil
}

// untilStoreWorks calls f again after each error of the store. It returns the first other error, or the last one of the
// store when deliveryCtx ends.
func (r *retrier) untilStoreWorks(ctx, deliveryCtx context.Context, f func() error) error {
	var waits backoff.BackOff
	for {
		err := f()
		if !isStoreError(err) || finalError(ctx, err) != nil {
			if err == nil && waits != nil {
				r.problems.solved(storeFails)
				r.tracker.update(func(s *Status) {
					s.LastError = nil
					if s.State == StateRetrying {
						s.State = StateFollowing
					}
				})
			}
			return err
		}
		r.tracker.noteFailure(storeFails, err)
		if waits == nil {
			waits = pause.Endless(r.cfg.Backoff())
		}
		if pause.For(deliveryCtx, waits.NextBackOff()) != nil {
			return err
		}
	}
}
