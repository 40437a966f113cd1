package eventsrc

import (
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/internal/app/engine"
)

var (
	// ErrTooManyConflicts means that the retry limit was reached, because every attempt to append found newer events in
	// the stream. Nothing was stored. The error also matches [eventstore.ErrWrongExpectedVersion]. See [WithBackoff].
	ErrTooManyConflicts = engine.ErrTooManyConflicts
	// ErrTruncated means that a view or [Stream.Follow] needs events that were deleted. [View.IsDeleted] says whether
	// the whole aggregate was. See [View.Epoch] and [ViewConfig.AllowTruncated].
	ErrTruncated = engine.ErrTruncated
)

// RejectedError reports that a condition of [Stream.Save] or [Values.Save] was not met. Nothing was stored.
type RejectedError struct {
	Stream   string
	Sequence int64   // the number of the last event in the stream, or -1
	Reasons  []error // one for each failed condition: a *SequenceError, or your function's error
}

// Error returns the stream and all reasons.
func (e *RejectedError) Error() string {
	reasons := make([]string, len(e.Reasons))
	for i, reason := range e.Reasons {
		reasons[i] = reason.Error()
	}
	return fmt.Sprintf("nothing was stored in %q: %s", e.Stream, strings.Join(reasons, "; "))
}

// Unwrap returns the reasons, for errors.Is and errors.As.
func (e *RejectedError) Unwrap() []error { return e.Reasons }

// SequenceError reports that the last event of a stream does not have the expected number.
type SequenceError struct {
	Expected, Actual int64 // -1 means a stream without events
	// New is the number of unstored events from earlier operations of the same Save that Actual includes.
	New int
	// AtLeast reports that a number higher than Expected would also have been accepted.
	AtLeast bool
}

// Error returns both numbers.
func (e *SequenceError) Error() string {
	expected := fmt.Sprintf("expected the last event to be %d", e.Expected)
	switch {
	case e.AtLeast:
		expected = fmt.Sprintf("expected the last event to be at least %d", e.Expected)
	case e.Expected < 0:
		expected = "expected a stream without events"
	}
	switch {
	case e.Actual < 0:
		return expected + ", but the stream has no events"
	case e.New > 0:
		return fmt.Sprintf("%s, but after the earlier operations of this Save it is %d", expected, e.Actual)
	}
	return fmt.Sprintf("%s, but the last event is %d", expected, e.Actual)
}
