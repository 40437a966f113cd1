package saga

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/typed"
)

// On declares a step, which answers each event of type T in the category from with commands to the category to:
//
//	saga.On(payments, lots, func(c *saga.Step, e typed.Event[Charged]) { c.Update(lots, e.StreamKey(), Lot.sell) })
//
// Both from and to can be a stream or a view. The function list only lists the commands, with [Step.Update] and
// [Step.Append]. It must have no side effects, because it can run many times for one event, in any instance and
// concurrently. Make the keys of the commands from parts of the event that never change and cannot be erased.
//
// All steps of a saga carry out their commands in the order of the log; see [Config.OnFailure]. An event whose type is
// in no rule's registry counts as a failure, so that it waits for a release that knows the type.
//
// The two categories and T identify the step, so it needs no name. It stays the same step if T gets a new name and
// keeps the former name. A second reaction to an event, with another target category, is a step of its own.
//
// If a release changes list, the new function also handles the events that are repeated: those of the last second
// before a crash, and those of a replay. If a release removes a step and a later release brings it back, the step
// catches up on all events that it has missed, because the saga cannot tell that from a rollback.
func On[T any](from, to Category, list func(c *Step, e typed.Event[T])) Rule {
	return Rule{func(s *Saga) error {
		if list == nil {
			return invalid("the function of a step is nil")
		}
		return s.steps.add(from, to, list)
	}}
}

// Call declares a call to another system for each event of type T in the category from. The outcome that f returns is
// stored in the category to, under the stream key of the event, as by [eventsrc.Stream.Call]. The context of f ends
// after timeout, which is at least 1 ms. f can run again after a crash, so pass idempotencyKey on to the other system.
//
// Return a permanent refusal, such as a declined card, as an outcome, and an outage as an error. A call is retried
// until it has an outcome, because a call that has failed may still have had its effect. To stop waiting for a call,
// declare a [Deadline]. To stop retrying, let f read the state and return an outcome.
//
// The calls to one category run concurrently, and those of one stream key in the order of the log. After three
// failures, a key is held and retried each minute; see [listener.RetryThenHold]. Once 100 keys are held, further
// failing calls are retried about every 30 s, and about 1,000 events later, all calls to that category wait. No other
// rule waits for them, so give each system its own category.
func Call[T, E any](
	from Category, to *eventsrc.Stream[E], timeout time.Duration,
	f func(ctx context.Context, e typed.Event[T], idempotencyKey string) (E, error), opts ...Option,
) Rule {
	opts = slices.Clone(opts)

	list := func(c *Step, e typed.Event[T]) {
		call := func(ctx context.Context, idempotencyKey string) (E, error) {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()

			outcome, err := f(ctx, e, idempotencyKey)
			if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
				err = fmt.Errorf("the call has no outcome after its timeout of %v: %w", timeout, err)
			}
			return outcome, err
		}

		c.add(to, e.StreamKey(), opts, func(ctx context.Context, cmd *command) error {
			c.saga.lease.calls.Add(1)
			defer c.saga.lease.calls.Add(-1)

			_, err := to.Call(ctx, cmd.key, cmd.id, call)
			return err
		})
	}

	return Rule{func(s *Saga) error {
		target := sagalink.CategoryOf(to)
		switch {
		case target == nil:
			return invalid("the target of a call is nil")
		case f == nil:
			return invalid("the function of a call to %q is nil", target.Name())
		case timeout < time.Millisecond:
			return invalid("the timeout of a call to %q must be at least 1ms, got %v", target.Name(), timeout)
		case slices.ContainsFunc(opts, func(o Option) bool { return o == nil }):
			return invalid("an option of a call to %q is nil", target.Name())
		}

		s.lease.longestCall = max(s.lease.longestCall, timeout)
		return s.laneOfCalls(target.Name()).add(from, to, list)
	}}
}

// laneOfCalls returns the lane of the calls to a category, which it adds on first use.
func (s *Saga) laneOfCalls(category string) *lane {
	name := s.cfg.Name + "/to-" + category

	i := slices.IndexFunc(s.calls, func(l *lane) bool { return l.name == name })
	if i < 0 {
		i = len(s.calls)
		s.calls = append(s.calls, &lane{saga: s, name: name})
	}
	return s.calls[i]
}

// Deadline runs decide on an aggregate when the time has come that due returns for its state:
//
//	saga.Deadline(lots, "due", func(l Lot) time.Time { return l.Ends }, Lot.expire)
//
// The zero time means never, and so does any other time before 1970. So any event can set, move or cancel the deadline.
// It covers the aggregates that exist already. The name has at most 200 bytes, and must never change.
//
// The decision runs when the clocks of both the instance and the server have reached the time, and the steps of [On]
// have carried out their commands to the aggregate for all events that were stored by that time, even if it is long
// past. It does not wait for a [Call], so let the aggregate answer a late outcome. While the steps are more than 10,000
// such commands behind, all deadlines of the category wait.
//
// If decide returns no events, it runs again after the aggregate's next event, and in the next build of the program.
// Otherwise it runs again only after an event has changed the time. So declare one deadline for each purpose if their
// times can be equal. Both functions can run many times and in any instance, so they must have no side effects.
//
// Let due depend on the state alone. A time that it takes from time.Now would never come, so store the time in an
// event, and put a grace period into an event or a constant. A new build reads each aggregate once in the background,
// in case it has changed due, but a changed setting is no new build. A time that a build has made earlier is late until
// that scan reaches its aggregate.
//
// Each instance keeps all open deadlines in memory. The view must not have [eventsrc.ViewConfig.Keys].
func Deadline[E, A any](view *eventsrc.View[E, A], name string, due func(A) time.Time, decide func(a A, now time.Time) []E) Rule {
	return Rule{func(s *Saga) error {
		category := sagalink.CategoryOf(view)
		switch {
		case category == nil:
			return invalid("the view of the deadline %.200q is nil", name)
		case due == nil || decide == nil:
			return invalid("a function of the deadline %.200q is nil", name)
		}
		return s.addDeadline(category, name, functionsOf(due, decide))
	}}
}
