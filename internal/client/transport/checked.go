package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/messages"
)

// Checked is a change that the server would carry out twice, but whose effect we can read: a delete, or an append to
// several streams.
type Checked struct {
	Request     messages.Request
	Credentials []byte // nil for those of the client

	// Decode returns the error that a reply stands for, or nil if it confirms the change.
	Decode func(messages.Reply) error
	// Look reads what has become of the attempts so far. last is why the last one has failed.
	Look func(last error) (Finding, error)
	// IsGuarded says that an expected version makes the server reject a repeat, which is then sent even if Look fails.
	IsGuarded bool
	// IsApplied is optional. It is called before the first attempt, to look for the effect of an earlier call.
	IsApplied func() (bool, error)
}

// Finding is the result of Checked.Look.
type Finding int

const (
	// Absent means that the change is not in effect. An attempt may still be on its way.
	Absent Finding = iota
	// Applied means that the change is in effect.
	Applied
	// RuledOut means that no attempt has been applied, and none can be any more.
	RuledOut
)

// DoChecked makes a change. Once an attempt may have been applied, it looks for the effect before it sends the request
// again, and before it reports a rejection. The Err of the result is nil if the change is in effect.
func (t *Transport) DoChecked(ctx context.Context, c *Checked) Failure {
	var f Failure
	retryBackoff := t.Backoff()

	for connection := AnyConnection; ; {
		if f.Attempts == 0 && c.IsApplied != nil {
			f = t.attemptUnlessApplied(ctx, c)
		} else {
			f = t.attempt(ctx, c, connection, f)
		}
		if !f.Unknown || ctx.Err() != nil || errors.Is(f.Err, ErrClosed) || errors.Is(f.Err, ErrRetriesExhausted) {
			return f
		}

		next := t.decide(recognizable, endingOf(f.Err), f.Attempts).next
		if err := awaitStep(ctx, next, retryBackoff); err != nil {
			f.Err = fmt.Errorf("%w: %w", err, f.Err)
			return f
		}

		// Look and resend on one connection. Otherwise we could find nothing on one node, fail over to a node that has
		// the first attempt, and make the change there a second time.
		connection = t.Connection()
		finding, err := c.Look(f.Err)

		mayResendUnchecked := next != giveUp && c.IsGuarded && ctx.Err() == nil && !errors.Is(err, ErrDisconnected)
		switch {
		case err != nil && mayResendUnchecked:
		case err != nil:
			f.Err = fmt.Errorf("%w (%w)", f.Err, err)
			return f
		case finding == Applied:
			return Failure{}
		case next == giveUp:
			f.Unknown = finding != RuledOut
			return f
		}
	}
}

// awaitStep waits for the backoff if the step has one. It returns an error if the call has to end instead.
func awaitStep(ctx context.Context, next step, retryBackoff backoff.BackOff) error {
	switch {
	case next == exhausted:
		return ErrRetriesExhausted
	case next == resendAfterBackoff && pause.Next(ctx, retryBackoff) != nil:
		return cmp.Or(ctx.Err(), ErrRetriesExhausted)
	}
	return nil
}

// attemptUnlessApplied makes the first attempt, on the connection on which c.IsApplied has found nothing.
func (t *Transport) attemptUnlessApplied(ctx context.Context, c *Checked) Failure {
	for {
		connection := t.Connection()
		isApplied, err := c.IsApplied()
		if isApplied || err != nil {
			return Failure{Err: err}
		}

		f := t.attempt(ctx, c, connection, Failure{})
		hasMoved := f.Attempts == 0 && errors.Is(f.Err, conn.ErrLost) && connection != t.Connection()
		if !hasMoved {
			return f
		}
	}
}

// attempt sends the request on the given connection. If that fails, the result includes the earlier attempts.
func (t *Transport) attempt(ctx context.Context, c *Checked, connection int64, earlier Failure) Failure {
	call := t.Begin(c.Request, c.Credentials)
	defer call.Recycle()
	call.OnlyOn = connection

	err := call.Do(ctx)
	if err == nil {
		err = c.Decode(call.Answer)
	}
	if err == nil {
		call.RecordStored()
		return Failure{}
	}

	f := call.Failure(err)
	f.Addr = cmp.Or(f.Addr, earlier.Addr)
	f.Attempts += earlier.Attempts
	f.Unknown = f.Unknown || earlier.Unknown
	return f
}
