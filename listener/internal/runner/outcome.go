package runner

import (
	"context"

	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// This file owns the question what a failed attempt means. Each path that calls a handler takes the same three steps,
// which tests/rules checks:
//
//  1. handler.Caller marks what the handler has returned, so that it is never mistaken for an error of the listener.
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
	stopped                // it says nothing about the event, and the session ends with stopError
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

// stopError returns the error with which the session ends if ctx is done, or if err says that the listener's state or
// lease is out of date or unusable. Otherwise it returns nil.
func stopError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ctx.Err() // the cancellation may have caused err, and the next session gets the event again
	}
	if isStale(err) || errkind.Of(err) == errkind.Unusable {
		return err
	}
	return nil
}

// isStale reports whether err says that the store no longer has the session's state or lease.
func isStale(err error) bool {
	kind := errkind.Of(err)
	return kind == errkind.Moved || kind == errkind.NoLease
}

// retriesEnd returns the error with which the retries of an event end although the event is not at fault, or nil. An
// outage ends them only once deliveryCtx is done.
func retriesEnd(ctx, deliveryCtx context.Context, err error) error {
	if classify(ctx, err) == outage {
		return deliveryCtx.Err()
	}
	return stopError(ctx, err)
}

// blame returns the error that an attempt counts as: err itself, or that of the store if the store is down too. The
// handler's rows are usually in the same database, so the event is then not at fault.
func (r *retrier) blame(ctx context.Context, to sink, expected states.Expected, err error) error {
	if err == nil || isFull(err) || classify(ctx, err) != failed {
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
