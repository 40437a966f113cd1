package node

import (
	"context"
	"errors"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// connectTimeout is the timeout of Connect if its context has no deadline.
const connectTimeout = 10 * time.Second

// Connect returns the first connection. It dials until it succeeds, until another attempt is useless, or until ctx is
// done.
func (d *Dialer) Connect(ctx context.Context) (c *Conn, attempts int, err error) {
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, connectTimeout)
		defer cancel()
	}
	deadline, _ := ctx.Deadline()

	retryBackoff := d.Backoff()
	var failures failures
	for attempt := 1; ; attempt++ {
		c, addr, err := d.connectOnce(ctx, attempt)
		if err == nil {
			return c, attempt, nil
		}

		hasTimeLeft := ctx.Err() == nil && time.Now().Before(deadline)
		if hasTimeLeft {
			failures.set(addr, err)
		} else { // add the timeout, but don't let it replace an earlier, more useful error for this address
			failures = append(failures, failure{addr, err})
		}

		isPermanent := errors.Is(err, conn.ErrRefused) || errors.Is(err, ErrNotAuthenticated) || errors.Is(err, ErrArgument)
		if isPermanent || pause.Next(ctx, retryBackoff) != nil {
			return nil, attempt, d.newConnectError(ctx, failures)
		}
	}
}

// connectOnce makes one attempt at the first connection: it dials a node, and may test the credentials on it. attempt
// counts from 1. Even with an error, it returns the address that it dialed, if any.
func (d *Dialer) connectOnce(ctx context.Context, attempt int) (*Conn, string, error) {
	c, addr, err := d.dialNext(ctx)
	if err != nil {
		return nil, addr, err
	}

	isRetry := attempt > 1
	if err := d.probeInConnect(ctx, c, isRetry); err != nil {
		return nil, addr, err
	}
	return c, addr, nil
}

// Reconnect dials until it succeeds, and passes the error of each failed attempt to onFailure. It returns nil if ctx is
// done first.
func (d *Dialer) Reconnect(ctx context.Context, retryBackoff backoff.BackOff, onFailure func(error)) *Conn {
	for {
		start := time.Now()
		c, err := d.reconnectOnce(ctx)
		if err == nil {
			return c
		}

		if ctx.Err() != nil {
			return nil
		}
		onFailure(err)
		if pauseSince(ctx, retryBackoff, start) != nil {
			return nil
		}
	}
}

// reconnectOnce makes one attempt to replace a lost connection: it dials a node and tests the credentials on it.
func (d *Dialer) reconnectOnce(ctx context.Context) (*Conn, error) {
	c, _, err := d.dialNext(ctx)
	if err != nil {
		return nil, err
	}
	if err := d.probeAfterReconnect(ctx, c); err != nil {
		return nil, err
	}
	return c, nil
}

// pauseSince sleeps for the next backoff interval, counted from start, the time at which the last attempt started.
func pauseSince(ctx context.Context, retryBackoff backoff.BackOff, start time.Time) error {
	return pause.For(ctx, time.Until(start.Add(nextInterval(retryBackoff))))
}

// nextInterval returns the next delay of a backoff. We never give up, so if the backoff says to stop, nextInterval
// resets it and returns a fixed delay of one second (stableAfter).
func nextInterval(retryBackoff backoff.BackOff) time.Duration {
	d := retryBackoff.NextBackOff()
	if d == backoff.Stop {
		retryBackoff.Reset()
		return stableAfter
	}
	return d
}
