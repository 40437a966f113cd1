package runner

import (
	"context"
	"errors"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// This file owns the question what a failed attempt means. Each path that calls a handler takes the same three steps,
// which tests/rules checks:
//
//  1. fromHandler takes what the handler has returned, so that it is never mistaken for an error of the listener.
//  2. blame asks the store, because a failure counts against its event only if the store works.
//  3. classify says what follows from the result.
//
// step.countFailure then applies Config.OnFailure. An SQL store marks the outages of its database itself; see
// table/errors.go.

// outcome is what a failed attempt means for its event.
type outcome int

const (
	failed  outcome = iota // it counts against the event, and Config.OnFailure applies
	outage                 // it is repeated without limit
	stopped                // it says nothing about the event, and the run ends with stopError
)

// classify returns the meaning of an attempt's error, which must not be nil.
func classify(ctx context.Context, err error) outcome {
	switch {
	case stopError(ctx, err) != nil:
		return stopped
	case errkind.IsStoreError(err):
		return outage
	}
	return failed
}

// endsOfRun are the errors that say that the listener's state or lease is out of date or unusable.
var endsOfRun = []error{errkind.ErrCheckpointMoved, errkind.ErrNoLease, errBadStore, held.ErrRecordMissing}

// stopError returns the error with which the run ends if ctx is done or err allows no retry, and otherwise nil.
func stopError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err() // the cancellation may have caused err, and the next run gets the event again
	case isAny(err, endsOfRun):
		return err
	}
	return nil
}

// interruption returns the error with which the retries of an event end although the event is not at fault, or nil. An
// outage ends them only once deliveryCtx is done.
func interruption(ctx, deliveryCtx context.Context, err error) error {
	if classify(ctx, err) == outage {
		return deliveryCtx.Err()
	}
	return stopError(ctx, err)
}

// blame returns the error that an attempt counts as: err itself, or that of the store if the store is down too. The
// handler's rows are usually in the same database, so the event is then not at fault.
func (r *retrier) blame(ctx context.Context, to sink, expected states.Expected, err error) error {
	if err == nil || errors.Is(err, errFull) || classify(ctx, err) != failed {
		return err
	}
	// Spare the store the request if the answer changes nothing. A transaction needs it for Status too, because its
	// statements fail in the handler.
	if r.cfg.OnFailure.Attempts == 0 && !r.cfg.IsTx {
		return err
	}

	storeErr := to.ping(ctx, expected)
	switch {
	case storeErr == nil:
		return err
	case classify(ctx, storeErr) == stopped:
		return storeErr
	}
	return errkind.StoreError(storeErr)
}

// signals are the errors by which the parts of a listener tell each other what to do. A handler can get them from
// another listener, for example from its Check.
var signals = slices.Concat(endsOfRun, []error{
	errkind.ErrStore, errkind.ErrGiveWay, errkind.ErrSplit, errkind.ErrPartitions, errkind.ErrKey, errFull,
})

// fromHandler returns a callback's error in the form that classify expects. Most errors keep their identity.
func fromHandler(err error) error {
	if err == nil {
		return nil
	}

	if isAny(err, signals) {
		err = foreignError{err}
	}
	if errors.Is(err, errkind.ErrStoreUnavailable) {
		return errkind.StoreError(err)
	}
	return err
}

// foreignError is an error of another listener. It matches all that the error matches, apart from the signals.
type foreignError struct{ err error }

func (e foreignError) Error() string      { return e.err.Error() }
func (e foreignError) As(target any) bool { return errors.As(e.err, target) }

func (e foreignError) Is(target error) bool {
	return !slices.Contains(signals, target) && errors.Is(e.err, target)
}

func isAny(err error, targets []error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// runsAgainAfter reports whether a run that has ended with err is followed by another one under the same lease.
func (r *Runner) runsAgainAfter(err error) bool {
	endsTheLease := errors.Is(err, errkind.ErrNoLease) || errors.Is(err, errkind.ErrGiveWay)
	endsListener := errors.Is(err, errBadStore) || errkind.IsPermanent(err) || errors.Is(err, eventstore.ErrHistoryChanged)
	// We retry temporary errors only after a successful start. A standby that is taking over counts as started, because
	// it should go back to waiting rather than exit.
	hasStarted := r.hasFollowed() || r.isTakingOver()
	switch {
	case errors.Is(err, errkind.ErrCheckpointMoved):
		return true
	case endsTheLease || endsListener:
		return false
	case errkind.IsStoreError(err):
		return true
	case hasStarted && errkind.IsTemporary(err):
		return true
	}
	return r.mayRecover(err)
}
