package eventsrc

import (
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore/internal/app/engine"
)

var (
	// ErrTooManyConflicts says that each attempt to store events has found newer events in the stream. Nothing was stored. It
	// also matches eventstore.ErrWrongExpectedVersion. See WithBackoff.
	ErrTooManyConflicts = engine.ErrTooManyConflicts
	// ErrTruncated says that a view needs events that were deleted. See View.Epoch and ViewConfig.AllowTruncated.
	ErrTruncated = engine.ErrTruncated
)

// RejectedError says that a condition of Stream.Save or Values.Save was not met. Nothing was stored.
type RejectedError struct {
	Stream   string
	Sequence int64   // the number of the last event in the stream, or -1
	Reasons  []error // one for each condition that was not met: a *SequenceError, or the error of your function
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

// SequenceError says that the last event of a stream has another number than expected.
type SequenceError struct {
	Expected, Actual int64 // -1 is a stream without events
	// New is how many events Actual includes that the same Save would have stored before.
	New int
	// AtLeast says that a higher number than Expected is fine too.
	AtLeast bool
}

// Error returns both numbers.
func (e *SequenceError) Error() string {
	expected := fmt.Sprintf("expected the last event %d", e.Expected)
	switch {
	case e.AtLeast:
		expected = fmt.Sprintf("expected at least the event %d", e.Expected)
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
