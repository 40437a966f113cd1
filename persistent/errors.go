package persistent

import (
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// Errors that concern a group.
var (
	// ErrGroupExists says that the stream already has a group with this name.
	ErrGroupExists = errors.New("the group exists")
	// ErrGroupNotFound says that the stream has no group with this name.
	ErrGroupNotFound = errors.New("group not found")
	// ErrSettingsDiffer says that CreateAndJoin has found the group with other settings. The text names them.
	ErrSettingsDiffer = errors.New("the group exists with other settings")
	// ErrTooManySubscribers says that as many clients have joined the group as its settings allow.
	ErrTooManySubscribers = errors.New("the group has too many subscribers")
)

// ErrStale says that messages cannot be acknowledged or given back any more; see StaleError.
var ErrStale = errors.New("stale message")

// StaleError is ErrStale with the messages that it is about. Either they were answered before, or the connection that
// delivered them was lost. In the second case the server delivers them again. The other messages of the same call were
// answered.
type StaleError struct {
	Messages []*Message
	Err      error // why the connection was lost, if that has just happened
}

// Error returns the number of messages and the reason.
func (e *StaleError) Error() string {
	s := fmt.Sprintf("%v: %d answered before, or delivered on a lost connection", ErrStale, len(e.Messages))
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	return s
}

// Is makes errors.Is(err, ErrStale) hold.
func (e *StaleError) Is(target error) bool { return target == ErrStale }

// Unwrap returns Err.
func (e *StaleError) Unwrap() error { return e.Err }

// errDropped says that the server dropped the subscription without a reason.
var errDropped = errors.New("the server dropped the subscription")

// wrap returns an OpError for the group, with the server and the attempts of an OpError in err.
func wrap(op, stream, group string, err error) *eventstore.OpError {
	e := &eventstore.OpError{Op: op, Stream: stream + "::" + group, Err: err}
	var inner *eventstore.OpError
	if errors.As(err, &inner) {
		e.Addr, e.Attempts, e.Unknown = inner.Addr, inner.Attempts, inner.Unknown
		if err == error(inner) { //nolint:errorlint // only an error that is not wrapped again is of the same operation
			e.Err = inner.Err
		}
	}
	return e
}

func argument(format string, args ...any) error {
	return fmt.Errorf("%w: %s", eventstore.ErrArgument, fmt.Sprintf(format, args...))
}
