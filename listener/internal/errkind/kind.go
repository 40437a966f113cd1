package errkind

import (
	"context"
	"errors"
	"fmt"
)

// Kind says what has failed. An error gets its kind where it arises, and the outermost kind counts.
type Kind int

// The kinds, from the least serious to the most serious.
const (
	Plain        Kind = iota // as the result of an attempt, it counts against the event
	Handler                  // the last attempt that Config.OnFailure allows has failed
	HoldsTooMany             // an event cannot be held, so it is tried again
	OtherConfig              // the stored state was written with settings that ours cannot follow
	Outage                   // the store is down; that is retried without limit, and never counts against an event
	Unusable                 // the store or the held events are broken for good
	NoLease                  // this instance has lost its lease, or may have
	Moved                    // the store does not have the state that a session expects
)

type marked struct {
	kind Kind
	err  error
}

func (e *marked) Error() string { return e.err.Error() }
func (e *marked) Unwrap() error { return e.err }

// Mark gives err a kind, which hides the kinds of the errors that it wraps.
func Mark(kind Kind, err error) error { return &marked{kind: kind, err: err} }

// Of returns the kind of an error, which may be nil.
func Of(err error) Kind {
	if m, isMarked := errors.AsType[*marked](err); isMarked {
		return m.kind
	}
	return Plain
}

// Join is errors.Join. The result has the more serious of the two kinds.
func Join(a, b error) error {
	if a == nil && b == nil {
		return nil
	}
	return Mark(max(Of(a), Of(b)), errors.Join(a, b))
}

// FromProgram marks the result of a handler or another callback. That can wrap any error of another listener, for
// example from its Check, so only ErrStoreUnavailable has a meaning in it.
func FromProgram(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrStoreUnavailable):
		return Mark(Outage, err)
	}
	return Mark(Plain, err)
}

// AsReturned undoes FromProgram, so that a program gets back the very error that it has returned.
func AsReturned(err error) error {
	if m, isMarked := err.(*marked); isMarked && m.kind == Plain { //nolint:errorlint // a wrapped error has our words too
		return m.err
	}
	return err
}

// FromStore marks an error of the listener's own store. ErrFenced becomes ErrNoLease, a permanent error stays as it is,
// and any other becomes an outage.
func FromStore(err error) error {
	switch {
	case errors.Is(err, ErrFenced):
		return fmt.Errorf("%w: %w", ErrNoLease, err)
	case IsPermanent(err):
		return err
	}
	return StoreError(err)
}

// StoreError makes err an outage, unless it has a more serious kind.
func StoreError(err error) error { return Mark(max(Of(err), Outage), err) }

// IsStoreError reports whether err is an outage.
func IsStoreError(err error) bool { return Of(err) == Outage }

// HasLostLease reports whether ctx was canceled because the lease is lost.
func HasLostLease(ctx context.Context) bool { return Of(context.Cause(ctx)) == NoLease }
