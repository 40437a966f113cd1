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
		c, addr, err := d.dialNext(ctx)
		if err == nil {
			isRetry := attempt > 1
			err = d.probeInConnect(ctx, c, isRetry)
		}
		if err == nil {
			return c, attempt, nil
		}

		hasTimeLeft := ctx.Err() == nil && time.Now().Before(deadline)
		if hasTimeLeft {
			failures.set(addr, err)
		} else { // an attempt that ran out of time must not hide the earlier failures
			failures = append(failures, failure{addr, err})
		}

		isPermanent := errors.Is(err, conn.ErrRefused) || errors.Is(err, ErrNotAuthenticated) || errors.Is(err, ErrArgument)
		if isPermanent || pause.Next(ctx, retryBackoff) != nil {
			return nil, attempt, d.newConnectError(ctx, failures)
		}
	}
}

// Reconnect dials until it succeeds, and passes the error of each failed attempt to onFailure. It returns nil if ctx is
// done first.
func (d *Dialer) Reconnect(ctx context.Context, retryBackoff backoff.BackOff, onFailure func(error)) *Conn {
	for {
		start := time.Now()
		c, _, err := d.dialNext(ctx)
		if err == nil {
			err = d.probeAfterReconnect(ctx, c)
		}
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

// pauseSince sleeps for the next backoff interval, counted from start, the time at which the last attempt started.
func pauseSince(ctx context.Context, retryBackoff backoff.BackOff, start time.Time) error {
	return pause.For(ctx, time.Until(start.Add(nextInterval(retryBackoff))))
}

// nextInterval returns the next interval of a backoff. If the backoff says to stop, nextInterval resets it and returns
// stableAfter, so that the retries go on.
func nextInterval(retryBackoff backoff.BackOff) time.Duration {
	d := retryBackoff.NextBackOff()
	if d == backoff.Stop {
		retryBackoff.Reset()
		return stableAfter
	}
	return d
}
