package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/conn"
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
	loop := t.newRetryLoop()
	last := c.firstAttempt(ctx, &loop)
	f := last

	for f.Unknown && ctx.Err() == nil && !errors.Is(f.Err, ErrClosed) && !errors.Is(f.Err, ErrRetriesExhausted) {
		end := endingOf(f.Err)
		mayResend := end.allowsResend(recognizable)
		if mayResend && last.Unknown { // otherwise the connection was gone before the request was sent
			if err := loop.awaitRetry(ctx, f.Err, end); err != nil {
				f.Err = err
				return f
			}
		}

		// Look and resend on one connection. Otherwise we could find nothing on one node, fail over to a node that has
		// the first attempt, and make the change there a second time.
		connection := t.Connection()
		finding, err := c.Look(f.Err)

		mayResendUnchecked := mayResend && c.IsGuarded && ctx.Err() == nil && !errors.Is(err, ErrDisconnected)
		switch {
		case err != nil && mayResendUnchecked:
		case err != nil:
			f.Err = fmt.Errorf("%w (%w)", f.Err, err)
			return f
		case finding == Applied:
			return Failure{}
		case !mayResend:
			f.Unknown = finding != RuledOut
			return f
		}

		last = c.attempt(ctx, &loop, connection)
		if last.Err == nil {
			return Failure{}
		}
		f.Addr = cmp.Or(last.Addr, f.Addr)
		f.Attempts += last.Attempts
		f.Err = last.Err
	}
	return f
}

// firstAttempt makes the first attempt. With c.IsApplied, it uses the connection on which that has found nothing.
func (c *Checked) firstAttempt(ctx context.Context, loop *retryLoop) Failure {
	if c.IsApplied == nil {
		return c.attempt(ctx, loop, AnyConnection)
	}

	for {
		connection := loop.t.Connection()
		isApplied, err := c.IsApplied()
		if isApplied || err != nil {
			return Failure{Err: err}
		}

		f := c.attempt(ctx, loop, connection)
		hasMoved := f.Attempts == 0 && errors.Is(f.Err, conn.ErrLost) && connection != loop.t.Connection()
		if !hasMoved {
			return f
		}
	}
}

// attempt sends the request on the given connection. Its Call resends it while the server declines it, and charges that
// to the budget of the loop.
func (c *Checked) attempt(ctx context.Context, loop *retryLoop, connection int64) Failure {
	call := loop.t.Begin(c.Request, c.Credentials)
	defer call.Recycle()
	call.OnlyOn = connection
	call.budget.ContinueFrom(loop.budget)

	err := call.Do(ctx)
	if err == nil {
		err = c.Decode(call.Answer)
	}
	if err == nil {
		call.RecordStored()
		return Failure{}
	}

	call.mu.Lock()
	loop.budget.ContinueFrom(call.budget)
	loop.conn = call.conn
	call.mu.Unlock()
	return call.Failure(err)
}
