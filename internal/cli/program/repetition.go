package program

import (
	"errors"
	"slices"
)

// RejectRepetition returns an error with advice if a flag was repeated with different values. Use it for a flag that
// takes one value, where users might expect repeated values to accumulate.
func RejectRepetition[T comparable](values []T, advice string) error {
	if slices.ContainsFunc(values, func(value T) bool { return value != values[0] }) {
		return errors.New("given more than once: " + advice)
	}
	return nil
}
