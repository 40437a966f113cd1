package saga

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// server makes the saga's own requests.
type server struct{ *eventstore.Client }

// fromLeader is an option of each read, because a follower may lag.
var fromLeader = eventstore.RequireLeader(true)

// lastOfLog returns the last event of $all. There is one, because New has written a record.
func (s server) lastOfLog(ctx context.Context) (eventstore.ResolvedEvent, error) {
	return s.LastEvent(ctx, eventstore.AllStreams, eventstore.RawLinks(), fromLeader)
}

// pages reads $all from a checkpoint, until it has passed another one or reached the end.
func (s server) pages(ctx context.Context, from, until eventstore.Checkpoint, where eventstore.Filter) iter.Seq2[eventstore.Page, error] {
	return func(yield func(eventstore.Page, error) bool) {
		for from, count := from, 500; ordering.Before(from, until); {
			page, err := s.ReadPage(ctx, eventstore.AllStreams, from, count, where, eventstore.RawLinks(), fromLeader)
			if !yield(page, err) || err != nil || page.End {
				return
			}
			from, count = page.Next, page.NextCount
		}
	}
}

func isMissing(err error) bool {
	return errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrEventNotFound)
}

// errBadRecord means that a stream of the saga has an event that no release can have written.
var errBadRecord = errors.New("is not a record of a saga")

// permanentErrors are those that a retry cannot solve. A custom store can return any other error for an outage.
var permanentErrors = []error{
	eventstore.ErrClosed, eventstore.ErrArgument, eventstore.ErrAccessDenied, eventstore.ErrNotAuthenticated,
	eventstore.ErrReadOnly, eventstore.ErrStreamDeleted, eventstore.ErrTooLarge, eventstore.ErrHistoryChanged,
	subscription.ErrBeyondEnd, listener.ErrFenced, checkpoints.ErrInvalid, errors.ErrUnsupported, errBadRecord,
}

func isPermanent(err error) bool {
	_, isPanic := errors.AsType[*eventstore.PanicError](err)
	return isPanic || slices.ContainsFunc(permanentErrors, func(target error) bool { return errors.Is(err, target) })
}

// retry calls f until it succeeds, fails for good, or ctx is done. task completes the sentence "the saga cannot".
func (s *Saga) retry(ctx context.Context, task string, f func(context.Context) error) error {
	backoff := pause.Doubling(10*time.Millisecond, 2*time.Second)
	var failing throttle.Reminder
	for {
		err := invoke.Handler(func() error { return f(ctx) })
		if err == nil || isPermanent(err) {
			return err
		}

		s.warnOfFailure(ctx, &failing, task, err)
		if pause.For(ctx, backoff.NextBackOff()) != nil {
			return pause.ContextError(ctx, err)
		}
	}
}

// warnOfFailure logs an error that will be retried. A conflict is no failure: another replica was first.
func (s *Saga) warnOfFailure(ctx context.Context, failing *throttle.Reminder, task string, err error) {
	if ctx.Err() != nil || errors.Is(err, eventstore.ErrWrongExpectedVersion) {
		return
	}

	if isDue, _ := failing.Due(); isDue {
		s.logger().WarnContext(ctx, "a saga has a problem, and will try again",
			slog.String("problem", "it cannot "+task), slog.Any("err", err), invoke.Stack(err))
	}
}

// requestTimeout limits each piece of a deadline's work, so that one that hangs frees its worker.
const requestTimeout = 10 * time.Second

// withTimeout calls f with requestTimeout. It returns a panic as an error.
func withTimeout(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return invoke.Handler(func() error { return f(ctx) })
}
