package typed

import (
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// ErrUnknownType says that an event type or a Go type is not in the registry.
var ErrUnknownType = errors.New("unknown event type")

// ErrKeyMissing says that the key of personal data is not in StreamKeys, and was not erased there either. It is the cause
// in a *KeysError.
var ErrKeyMissing = errors.New("the key is missing and was not erased")

// errNoTarget says that there is only a link, and no event to decode.
var errNoTarget = errors.New("the event that the link points to does not exist any more")

// invalid makes an error of encoding match eventstore.ErrArgument, unless the value is not its cause.
func invalid(err error) error {
	if err == nil || errors.Is(err, eventstore.ErrArgument) || errors.Is(err, ErrErased) || errors.As(err, new(*KeysError)) {
		return err
	}
	return valueError{err}
}

// valueError matches eventstore.ErrArgument, and has the text of its cause.
type valueError struct{ error }

func (e valueError) Unwrap() error { return e.error }

func (valueError) Is(target error) bool { return target == eventstore.ErrArgument }

// DecodeError says which event could not be decoded, and why.
type DecodeError struct {
	Event *eventstore.Event
	Err   error
}

// Error returns the type and the place of the event, and what to do.
func (e *DecodeError) Error() string {
	advice := ""
	if errors.Is(e.Err, ErrUnknownType) {
		advice = ": add the type to the registry, or use its method Skip or Keep"
	}
	return fmt.Sprintf("decode the event %d@%s of type %q: %v%s", e.Event.Number, e.Event.Stream, e.Event.Type, e.Err, advice)
}

// Unwrap returns the cause.
func (e *DecodeError) Unwrap() error { return e.Err }
