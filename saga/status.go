package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
)

func init() {
	sagalink.DeadlinesOf = func(saga any) map[string]checkpoints.Deadlines {
		counts := make(map[string]checkpoints.Deadlines)
		for _, d := range saga.(*Saga).deadlines {
			if d.running.Load() != nil {
				counts[d.fullName] = d.times.count().Deadlines
			}
		}
		return counts
	}
}

// Status describes the deadlines as this instance sees them.
type Status struct {
	Open    int // deadlines that have not been decided yet
	Overdue int // those of them that have been due for more than a second
	// Failing says why overdue deadlines have failed or are waiting, by their name and stream, as in "due/lot-7".
	Failing map[string]error
}

// Status returns a snapshot of the deadlines, and makes no request. It counts none before Run has loaded them. For the
// steps and calls, see [Saga.Listeners].
func (s *Saga) Status() (status Status) {
	for _, d := range s.deadlines {
		counts := d.times.count()
		status.Open += counts.Open
		status.Overdue += counts.Overdue

		for key, err := range counts.failures {
			if status.Failing == nil {
				status.Failing = make(map[string]error)
			}
			status.Failing[d.name+"/"+d.category.StreamOf(key)] = err
		}
	}
	return status
}

// WaitIdle blocks until no event awaits a rule and no deadline is due, however many follow from each other. It is meant
// for tests, because it does not return under constant writes. This instance must be running, or about to.
//
// If ctx is done first, the error says what is left to do. If Run has failed, WaitIdle returns its error.
func (s *Saga) WaitIdle(ctx context.Context) error {
	var checks []func(context.Context) error
	for _, l := range s.usedLanes() {
		checks = append(checks, l.checkIdle)
	}
	for _, d := range s.deadlines {
		checks = append(checks, d.checkIdle)
	}

	// Each round finishes the events that were stored before it. The saga is idle once a round has stored none.
	var last eventstore.Checkpoint
	findLast := func(ctx context.Context) error {
		e, err := s.server.LastEvent(ctx, eventstore.AllStreams, filterOf(s.sources()), eventstore.RawLinks(), fromLeader)
		if isMissing(err) {
			return nil
		}
		last = e.Checkpoint()
		return err
	}

	for before := eventstore.End; ; before = last {
		if err := s.await(ctx, findLast); err != nil || last == before {
			return err
		}
		for _, check := range checks {
			if err := s.await(ctx, check); err != nil {
				return err
			}
		}
	}
}

// await calls check until it returns nil.
func (s *Saga) await(ctx context.Context, check func(context.Context) error) error {
	backoff := pause.Doubling(time.Millisecond, 50*time.Millisecond)
	var reason error
	for {
		if failure := s.failure.Load(); failure != nil {
			return *failure
		}

		// A check can wait for a listener, so interrupt it now and then to see whether Run has failed.
		attempt, cancel := context.WithTimeout(ctx, requestTimeout)
		err := check(attempt)
		cancel()
		if err == nil {
			return nil
		}

		if reason == nil || ctx.Err() == nil { // an error that ctx has caused says less
			reason = err
		}
		if errors.Is(err, eventstore.ErrClosed) || pause.For(ctx, backoff.NextBackOff()) != nil {
			return fmt.Errorf("saga %q: %w", s.cfg.Name, errors.Join(ctx.Err(), reason))
		}
	}
}

var errNotRunning = errors.New("it is not running")

// checkIdle returns nil once the checkpoint of a lane counts for all its steps, and has reached the end of the log.
func (l *lane) checkIdle(ctx context.Context) error {
	if l.saga.roster.current.Load() == nil {
		return errNotRunning
	}
	stored, err := l.saga.roster.load(ctx)
	if err != nil {
		return err
	}

	if err := l.checkIsRun(stored); err != nil {
		return err
	}
	if err := l.public().CatchUp(ctx); err != nil {
		return err
	}

	if stored.awaits(l.name) {
		return fmt.Errorf("a step of %q is catching up on the events that it has missed", l.name)
	}
	return nil
}

// checkIsRun returns an error if the release that last took the lease lacks a step of the lane.
func (l *lane) checkIsRun(r *roster) error {
	for _, st := range l.steps {
		if name, e := r.find(st); e.Listener != l.name {
			return fmt.Errorf("no replica with the step %q has taken the lease", name)
		}
	}
	return nil
}

// rosterCheckInterval is longer than most rollouts take to move the lease.
const rosterCheckInterval = 2 * time.Minute

// watchRoster warns while a step of this release waits because another release has the lease. No listener shows that.
func (s *Saga) watchRoster(ctx context.Context) error {
	var waiting throttle.Reminder
	for pause.For(ctx, rosterCheckInterval) == nil {
		stored, err := s.roster.load(bookkeeping.Mark(ctx))
		if err != nil {
			continue // the listeners report an outage
		}

		for _, l := range s.usedLanes() {
			err = cmp.Or(err, l.checkIsRun(stored))
		}
		if err == nil {
			waiting.Over()
		} else if isDue, _ := waiting.Due(); isDue {
			s.logger().WarnContext(ctx, "a step of a saga waits for its release to get the lease", slog.Any("err", err),
				slog.String("advice", "finish the rollout; if these are two sagas, give each its own Config.Name"))
		}
	}
	return nil
}
