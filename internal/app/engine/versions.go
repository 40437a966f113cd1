package engine

import (
	"errors"

	"github.com/goeventstore/eventstore"
)

// CheckVersions helps storages that append to several streams. If every stream has its expected version, it returns the
// results that the appends will have. Otherwise the error names each stream that does not. The function last returns
// the number of a stream's last event, or -1.
func CheckVersions(appends []eventstore.StreamAppend, last func(stream string) int64) ([]eventstore.WriteResult, error) {
	var conflicts []error
	results := make([]eventstore.WriteResult, len(appends))
	for i, a := range appends {
		if actual := eventstore.ExpectedVersion(last(a.Stream)); actual != a.Expected {
			conflict := &eventstore.WrongExpectedVersionError{Stream: a.Stream, Expected: a.Expected, Actual: actual}
			conflicts = append(conflicts, conflict)
		}
		end := a.Expected + eventstore.ExpectedVersion(len(a.Events))
		results[i] = eventstore.WriteResult{First: min(a.Expected+1, end), Last: end}
	}
	if len(conflicts) > 0 {
		return nil, errors.Join(conflicts...)
	}
	return results, nil
}

// eachConflict calls f with the name of each stream for which err has a *eventstore.WrongExpectedVersionError.
func eachConflict(err error, f func(stream string)) {
	switch err := err.(type) { //nolint:errorlint // errors.As would find only the first one
	case *eventstore.WrongExpectedVersionError:
		f(err.Stream)
	case interface{ Unwrap() error }:
		eachConflict(err.Unwrap(), f)
	case interface{ Unwrap() []error }:
		for _, inner := range err.Unwrap() {
			eachConflict(inner, f)
		}
	}
}
