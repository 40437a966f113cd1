package listener

import (
	"fmt"

	"github.com/goeventstore/eventstore"
)

// Policy says what a listener does with an event when its handler fails.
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
)

// RetryForever calls the handler until it succeeds. No event is skipped, and the listener does not continue until the
// cause is fixed. It is the zero Policy.
var RetryForever = Policy{}

// RetryThenStop calls the handler at most n times, at least once. Run then returns a *HandlerError, and the
// checkpoint stays before the event.
func RetryThenStop(n int) Policy { return Policy{attempts: max(n, 1)} }

// RetryThenSkip calls the handler at most n times, at least once, and then skips the event. It stores a link to the
// event, with the error and the number of attempts, in the stream that SkippedStream returns. The event is skipped
// only when the link is stored. See Failures and Listener.ReplayFailed.
func RetryThenSkip(n int) Policy { return Policy{attempts: max(n, 1), action: skip} }

// RetryThenPark does the same as RetryThenSkip, but stores the links in the given stream. Use one stream for each
// listener. Several listeners can share a stream, but then ReplayFailed cannot always truncate it.
//
// The listener must not follow this stream, for example as a part of its category: it would receive the link as the
// event that it points to. Only a listener of eventstore.AllStreams ignores the links that it has stored.
func RetryThenPark(n int, stream string) Policy {
	return Policy{attempts: max(n, 1), action: park, stream: stream}
}

// PanicError is the error of a handler that panicked.
type PanicError = eventstore.PanicError

// HandlerError is returned by Run when the handler has failed in the last attempt that Config.OnFailure allows.
type HandlerError struct {
	Stream   string // Stream and Number are those of the event as the listener received it: of the link if there was one
	Number   int64
	Attempts int
	Err      error
}

// Error returns the event, the number of attempts and the error of the handler.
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
