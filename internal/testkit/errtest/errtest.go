// Package errtest has awkward errors that a handler can return.
package errtest

import (
	"encoding/json"
	"io/fs"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/typed"
)

// Harmless returns nil pointers that errors.Is passes without a panic, so an application can have them as the optional
// cause of an error. Add each such type that the library looks for in the error of a handler.
func Harmless() []error {
	return []error{
		(*plainError)(nil),
		(*driverError)(nil),
		(*json.SyntaxError)(nil),
		(*persistent.NackError)(nil),
		(*eventstore.WrongExpectedVersionError)(nil),
		(*listener.BeyondEndError)(nil),
	}
}

// NilPointers returns those of Harmless, and those with a method Unwrap or Is that panics in some version of Go.
func NilPointers() []error {
	return append(Harmless(),
		(*fs.PathError)(nil),
		(*json.UnmarshalTypeError)(nil),
		(*matchingError)(nil),
		(*eventstore.OpError)(nil),
		(*eventstore.ServerError)(nil),
		(*eventstore.PanicError)(nil),
		(*listener.HandlerError)(nil),
		(*typed.DecodeError)(nil),
	)
}

type plainError struct{ text string }

func (e *plainError) Error() string { return e.text }

// driverError is like the errors of the drivers for PostgreSQL.
type driverError struct{ code string }

func (e *driverError) Error() string    { return "state " + e.code }
func (e *driverError) SQLState() string { return e.code }

// matchingError has a method Is that panics for only one target.
type matchingError struct{ isOutage bool }

func (e *matchingError) Error() string { return "matching" }

func (e *matchingError) Is(target error) bool {
	return target == listener.ErrStoreUnavailable && e.isOutage
}
