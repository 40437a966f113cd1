// Package pause has pauses and retry intervals. Each pause ends early when its context ends.
package pause

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v4"
)

// For returns nil after d, or the context's error when the context ends first.
func For(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ContextError returns the error of a context that has ended, with its cause. When last is not nil, the text also has
// this failure, the last one before the context ended. errors.Is holds for all three.
func ContextError(ctx context.Context, last error) error {
	err := ctx.Err()
	if cause := context.Cause(ctx); !errors.Is(err, cause) {
		err = fmt.Errorf("%w: %w", err, cause)
	}
	if last != nil {
		err = fmt.Errorf("%w (last failure: %w)", err, last)
	}
	return err
}

// Doubling returns waits that begin at first and double up to longest, without a limit on their number. Each one is
// varied at random by up to a half, so that many clients do not retry at the same moment.
func Doubling(first, longest time.Duration) backoff.BackOff {
	return backoff.NewExponentialBackOff(
		backoff.WithInitialInterval(first),
		backoff.WithMultiplier(2),
		backoff.WithRandomizationFactor(0.5),
		backoff.WithMaxInterval(max(first, longest)),
		backoff.WithMaxElapsedTime(0), // the library's default ends the attempts after 15 minutes
	)
}

const (
	firstRetry   = 50 * time.Millisecond
	longestRetry = 5 * time.Second
	stableAfter  = 10 * time.Second
)

// Retries spaces the attempts of a subscription to subscribe again. The first wait is about 50 ms, and the waits double
// up to 5 s. They return to 50 ms when an event arrives, or when the server drops a subscription that has lasted for 10
// s: a stream may have no events for a long time. It is for one goroutine at a time.
type Retries struct {
	waits     backoff.BackOff
	waited    bool      // since the last return to the first wait
	confirmed time.Time // when the server confirmed the subscription
}

// NewRetries returns Retries that begin at the first wait.
func NewRetries() Retries { return Retries{waits: Doubling(firstRetry, longestRetry)} }

// Wait waits before the next attempt. It returns ContextError when ctx ends first.
func (r *Retries) Wait(ctx context.Context) error {
	r.waited = true
	if For(ctx, r.waits.NextBackOff()) != nil {
		return ContextError(ctx, nil)
	}
	return nil
}

// Confirmed notes that the server has confirmed the subscription.
func (r *Retries) Confirmed() { r.confirmed = time.Now() }

// Received notes that an event has arrived.
func (r *Retries) Received() {
	if r.waited {
		r.waited = false
		r.waits.Reset()
	}
}

// Dropped notes that the server has ended the subscription, and waits before the next attempt.
func (r *Retries) Dropped(ctx context.Context) error {
	if time.Since(r.confirmed) >= stableAfter {
		r.waits.Reset()
	}
	return r.Wait(ctx)
}
