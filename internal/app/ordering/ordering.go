// Package ordering decides whether a checkpoint can belong to a stream, and compares those that do.
//
// A checkpoint is checked once, where it comes from the program or from a store. After that, nobody has a use for the
// error of Checkpoint.Compare.
package ordering

import (
	"fmt"

	"github.com/goeventstore/eventstore"
)

// Check returns eventstore.ErrArgument unless c can be a checkpoint of the stream. The message calls c by name.
func Check(stream, name string, c eventstore.Checkpoint) error {
	number, isNumber := c.Number()
	position, isPosition := c.Position()
	isAll := stream == eventstore.AllStreams

	switch {
	case isAll && isNumber:
		return fmt.Errorf("%w: %s must be a position for %s, got the event number %q", eventstore.ErrArgument, name, stream, c)
	case !isAll && isPosition:
		return fmt.Errorf("%w: %s must be an event number for a single stream, got the position %q", eventstore.ErrArgument, name, c)
	case number < 0 || position.Commit < 0 || position.Prepare < 0:
		return fmt.Errorf("%w: %s must not be negative, got %q", eventstore.ErrArgument, name, c)
	}
	return nil
}

// Before reports whether a is before b. It is false if one is an event number and the other a position.
func Before(a, b eventstore.Checkpoint) bool {
	c, err := a.Compare(b)
	return err == nil && c < 0
}

// After reports whether a is after b. It is false if one is an event number and the other a position.
func After(a, b eventstore.Checkpoint) bool { return Before(b, a) }

// Earlier returns b if it is before a, and otherwise a.
func Earlier(a, b eventstore.Checkpoint) eventstore.Checkpoint {
	if Before(b, a) {
		return b
	}
	return a
}

// Later returns b if it is after a, and otherwise a.
func Later(a, b eventstore.Checkpoint) eventstore.Checkpoint {
	if After(b, a) {
		return b
	}
	return a
}

// NextNumber returns the number of the first event that is delivered from a checkpoint of a stream. It returns 0 for a
// checkpoint without an event number.
func NextNumber(f eventstore.Checkpoint) int64 {
	n, isNumber := f.Number()
	if isNumber && f.Exclusive() {
		n++
	}
	return n
}
