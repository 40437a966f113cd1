// Package ordering compares checkpoints for callers that have no use for the error of Checkpoint.Compare, because their
// checkpoints belong to one stream.
package ordering

import "github.com/goeventstore/eventstore"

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
