package listener

import (
	"fmt"

	"github.com/goeventstore/eventstore"
)

// Policy decides what a listener does with an event when its handler fails. See [Config.OnFailure].
type Policy struct {
	attempts int // 0: no limit
	action   failureAction
	stream   string // for RetryThenPark
}

// failureAction is what happens to an event after the last attempt.
type failureAction int

const (
	stop failureAction = iota
	skip
	park
	hold
)

// RetryForever retries the handler until it succeeds. No event is skipped, so the listener makes no progress until the
// cause is fixed. It is the zero Policy.
var RetryForever = Policy{}

// RetryThenStop calls the handler up to n times, and at least once. If every attempt fails, Run returns a
// [*HandlerError] without advancing the checkpoint past the event.
func RetryThenStop(n int) Policy { return Policy{attempts: max(n, 1)} }

// RetryThenHold is the policy for read models. It calls the handler up to n times, and at least once. If every attempt
// fails, it sets the event aside, along with all later events of its [Config.Key], and continues with the other keys.
//
// The listener retries the held keys whenever it starts, and then every minute, so deploying a fix repairs the read model.
// The events of a key stay in order, and with [NewTx] each takes effect exactly once. Once 100 keys or 10,000 events are
// held, the listener waits instead of holding more, because the release is then more likely at fault than the data.
// [Status.Held] and [Failures] list the held keys with their errors.
//
// The listener records the held events in the stream [SkippedStream] + "/held", which must not lose records while any are
// held. The stored checkpoint names the record that counts, so the two agree after a crash, a failover or a restore of the
// store. Saving a checkpoint of your own therefore drops the held events. A listener that has held events keeps retrying them
// under any other policy, and should keep its Config.Key until they are handled.
//
// If the server removes a held event, it is recorded as with [RetryThenSkip], and its key continues. [Listener.RunPatch] holds
// nothing and returns a [*HandlerError] instead.
func RetryThenHold(n int) Policy { return Policy{attempts: max(n, 1), action: hold} }

// RetryThenSkip calls the handler up to n times, and at least once. If every attempt fails, it appends a link to the
// event, with the error and the number of attempts, to [SkippedStream], and skips the event only once that link is
// stored. See [Failures] and [Listener.ReplayFailed].
//
// Later events of the same stream are handled in the meantime, so a replay comes out of order and can leave an outdated
// row. Use [RetryThenHold] if the order matters.
func RetryThenSkip(n int) Policy { return Policy{attempts: max(n, 1), action: skip} }

// RetryThenPark is like [RetryThenSkip], but appends the links to the given dead-letter stream. Prefer one stream per
// listener, because ReplayFailed cannot always truncate a shared one.
//
// The listener must not follow this stream, not even as part of a category, because it would receive each link as the
// failed event again. Only a listener on [eventstore.AllStreams] ignores its own links.
func RetryThenPark(n int, stream string) Policy {
	return Policy{attempts: max(n, 1), action: park, stream: stream}
}

// PanicError is the error of a handler that panicked.
type PanicError = eventstore.PanicError

// HandlerError is returned by [Listener.Run] when the handler fails on the last attempt that [Config.OnFailure] allows.
type HandlerError struct {
	Stream   string // with Number, the event as the listener received it, which is the link if there was one
	Number   int64
	Attempts int
	Err      error
}

// Error describes the event, the number of attempts and the handler's error.
func (e *HandlerError) Error() string {
	return fmt.Sprintf("handle event %d@%s (%s): %v", e.Number, e.Stream, count(e.Attempts, "attempt"), e.Err)
}

// count returns a number with its noun: "1 attempt", "2 attempts".
func count[T int | int64](n T, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// Unwrap returns the handler's error.
func (e *HandlerError) Unwrap() error { return e.Err }
