package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/node"
	"github.com/goeventstore/eventstore/messages"
)

// Open sends a request with many replies, such as a subscription, and waits for the first, which the first Recv
// returns. It renews rejected credentials once, and otherwise retries as a Call does.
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

	credentials := s.credentials
	retryBackoff := t.Backoff()
	renewed := false
	for attempt := 1; ; attempt++ {
		x, err := t.openOnce(ctx, r, w, credentials)
		if err == nil && errors.Is(x.Err(), ErrNotAuthenticated) && !renewed {
			renewed, err = t.renewCredentials(ctx, x.credentials)
			if err != nil {
				return nil, newFailure(x.Addr(), attempt, fmt.Errorf("%w: %w", x.Err(), err))
			}
			if renewed {
				credentials = t.Credentials()
				continue
			}
		}
		if err == nil {
			return x, Failure{}
		}

		v := t.decide(kind, endingOf(err), attempt)
		if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
			err = pause.ContextError(ctx, err)
		}
		failure := Failure{Attempts: attempt, Err: err}
		if x != nil { // otherwise nothing was sent
			failure = newFailure(x.Addr(), attempt, err)
			failure.Unknown = v.maybeApplied
		}

		if s.AfterTimeout != nil && ctx.Err() == nil && errors.Is(err, conn.ErrTimeout) {
			if err := s.AfterTimeout(ctx); err != nil {
				failure.Err = err
				return nil, failure
			}
		}

		switch {
		case v.next == giveUp, v.next == exhausted, ctx.Err() != nil:
			return nil, failure
		case v.next == resendAfterBackoff:
			t.recordRejection(x.conn, err)
			if err := t.waitForBackoff(ctx, retryBackoff, x.conn); err != nil {
				failure.Err = fmt.Errorf("%w: %w", err, failure.Err)
				return nil, failure
			}
		}
	}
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
	return s.t.checkCredentials(ctx, s.credentials)
}

// waitForBackoff sleeps for the next backoff interval, to give a server time to recover. It returns early if the client
// stops using the given connection to that server.
func (t *Transport) waitForBackoff(ctx context.Context, retryBackoff backoff.BackOff, from *connection) error {
	d := retryBackoff.NextBackOff()
	if d == backoff.Stop {
		return pause.ErrStopped
	}
	timer := time.NewTimer(d)
	defer timer.Stop()

	for {
		t.mu.Lock()
		changed := t.changed
		hasMoved := t.live.Load() != from
		t.mu.Unlock()
		if hasMoved {
			return nil
		}

		select {
		case <-changed:
		case <-timer.C:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// openOnce makes one attempt to start a request with many replies, and waits for the first. On error it may still
// return the Exchange, already ended, so that the caller can tell which connection failed.
func (t *Transport) openOnce(ctx context.Context, r messages.Request, w Window, credentials []byte) (*Exchange, error) {
	if t.draining.Load() {
		return nil, ErrClosed
	}
	c, err := t.waitForConnection(ctx)
	if err != nil {
		return nil, err
	}

	credentials = t.credentials.Or(credentials) // read them after connecting, which may have fetched new ones
	x := &Exchange{
		t:           t,
		conn:        c,
		ticket:      c.NextTicket(),
		credentials: credentials,
		renewable:   t.Supply != nil && bytes.Equal(credentials, t.Credentials()),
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
		x.signal() // we consumed the wake-up signal, so restore it for Recv
		return nil
	}

	if err := x.Err(); errors.Is(err, conn.ErrLost) {
		return err
	}
	x.signal()
	return nil
}
