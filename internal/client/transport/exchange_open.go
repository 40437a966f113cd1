package transport

import (
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/internal/client/node"
	"github.com/goeventstore/eventstore/internal/client/retry"
	"github.com/goeventstore/eventstore/messages"
)

// Open sends a request with many replies, such as a subscription, and waits for the first, which the first Recv
// returns. It retries and renews credentials after the same failures as a Call. But it waits for a connection even with
// Config.FailFast, and a new connection never restarts its sequence of delays.
func (s Session) Open(ctx context.Context, r messages.Request, w Window) (*Exchange, error) {
	x, failure := s.open(ctx, r, w)
	if failure.Err != nil {
		return nil, s.t.Errors.Failed("open "+r.Command().String(), failure)
	}
	return x, nil
}

func (s Session) open(ctx context.Context, r messages.Request, w Window) (*Exchange, Failure) {
	t := s.t
	kind, _ := kindOf(r.Command())
	if err := s.checkOpen(ctx, kind, w); err != nil {
		return nil, Failure{Err: err}
	}

	loop := t.newRetryLoop()
	hasAskedSupply := false
	for attempts := 1; ; attempts++ {
		x, err := s.openOnce(ctx, r, w)
		if x == nil { // nothing was sent, and nothing can be
			return nil, Failure{Attempts: attempts, Err: err}
		}

		if err != nil {
			failure := newFailure(x.Addr(), attempts, err)
			failure.Unknown = endingOf(err).mayHaveApplied(kind)
			loop.conn = x.conn
			failure.Err = s.awaitReopen(ctx, &loop, kind, failure.Err)
			if failure.Err != nil {
				return nil, failure
			}
			hasAskedSupply = false
			continue
		}

		// The server has replied. If that is a rejection which no other credentials can help, Recv reports it.
		mayRenew, mustAsk := t.planRenewal(s.credentials, x.credentials, hasAskedSupply)
		if !errors.Is(x.Err(), ErrNotAuthenticated) || !mayRenew {
			return x, Failure{}
		}
		hasOthers, err := t.renewCredentials(ctx, x.credentials, x.Err())
		switch {
		case err != nil:
			return nil, newFailure(x.Addr(), attempts, err)
		case !hasOthers:
			return x, Failure{}
		}
		hasAskedSupply = hasAskedSupply || mustAsk
		loop.budget.Next(t.Policy, retry.NoBackoff) // a retry with new credentials is made regardless
	}
}

// awaitReopen waits until Open may follow an attempt that has failed with cause, or returns the error of Open.
func (s Session) awaitReopen(ctx context.Context, loop *retryLoop, kind callKind, cause error) error {
	end := endingOf(cause)
	switch {
	case errors.Is(cause, ctx.Err()):
		return cause
	case ctx.Err() != nil:
		return pause.ContextError(ctx, cause)
	case end == declined:
		s.t.recordRejection(loop.conn, cause)
	case s.AfterTimeout != nil && errors.Is(cause, conn.ErrTimeout):
		if err := s.AfterTimeout(ctx); err != nil {
			return err
		}
	}

	if !end.allowsResend(kind) {
		return cause
	}
	return loop.awaitRetry(ctx, cause, end)
}

// checkOpen returns why the request must not be sent, or nil.
func (s Session) checkOpen(ctx context.Context, kind callKind, w Window) error {
	switch {
	case s.err != nil:
		return s.err
	case w.Frames < 1 || w.Bytes < 1:
		return Argument("a window of %d frames and %d bytes: want at least 1 of each", w.Frames, w.Bytes)
	case s.t.ReadOnly && kind != query:
		return ErrReadOnly
	}
	return s.t.CheckCredentials(ctx, s.credentials)
}

// openOnce makes one attempt to start a request with many replies, and waits for the first. On error it may still
// return the Exchange, already ended, so that the caller can tell which connection failed.
func (s Session) openOnce(ctx context.Context, r messages.Request, w Window) (*Exchange, error) {
	t := s.t
	if t.Limits.IsDraining() {
		return nil, ErrClosed
	}
	c, err := t.waitForConnection(ctx)
	if err != nil {
		return nil, err
	}

	credentials := t.credentials.Or(s.credentials) // read them after connecting, which may have fetched new ones
	x := &Exchange{
		t:           t,
		conn:        c,
		ticket:      c.NextTicket(),
		credentials: credentials,
		renewable:   t.isRenewable(s.credentials),
		window:      w,
		opened:      time.Now(),
		arrived:     make(chan struct{}, 1),
	}
	if err := c.Open(x.ticket, r, credentials, x); err != nil {
		switch {
		case errors.Is(err, conn.ErrClosed):
			return nil, ErrClosed
		case c.Err() != nil:
			return x, err
		}
		return nil, tooLarge(err)
	}

	timer := time.NewTimer(t.Timeout)
	defer timer.Stop()
	select {
	case <-x.arrived:
		err = x.firstError()
	case <-timer.C:
		err = conn.ErrTimeout
	case <-ctx.Done():
		err = pause.ContextError(ctx, nil)
	}
	if err != nil {
		_ = x.Close()
		return x, err
	}
	return x, nil
}

// firstError returns the errors that may make it worth resending the request: the server declined it, say with "not
// ready", or the connection broke before any reply. Other errors are left for Recv to report.
func (x *Exchange) firstError() error {
	x.mu.Lock()
	defer x.mu.Unlock()

	if !x.in.empty() {
		if x.in.commands[0] == messages.NotHandled {
			return node.NotHandledError(x.in.body(0))
		}
		wake.Up(x.arrived) // we consumed the wake-up signal, so restore it for Recv
		return nil
	}

	if err := x.Err(); errors.Is(err, conn.ErrLost) {
		return err
	}
	wake.Up(x.arrived)
	return nil
}
