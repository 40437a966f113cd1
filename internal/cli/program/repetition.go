package program

import (
	"errors"
	"slices"
)

// RefuseRepetition is for the values of a flag that a reader may expect to add up, although it does not.
func RefuseRepetition[T comparable](values []T, advice string) error {
	if slices.ContainsFunc(values, func(value T) bool { return value != values[0] }) {
		return errors.New("given more than once: " + advice)
	}
	return nil
}
