// Package pause provides context-aware sleeps and retry backoffs.
package pause

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v4"
)

// Longest is the cap for configured durations, such as math.MaxInt64. It means practically never, and is small enough
// that sums, small multiples and jitter do not overflow.
const Longest = 10 * 365 * 24 * time.Hour

// For sleeps for d and returns nil, or returns the context's error if ctx is done first.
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

// ErrStopped says that a backoff allows no further attempt.
var ErrStopped = errors.New("the backoff allows no more retries")

// Next sleeps for the backoff's next interval. It returns an error if ctx is done first or the backoff says Stop.
func Next(ctx context.Context, b backoff.BackOff) error {
	d := b.NextBackOff()
	if d == backoff.Stop {
		return ErrStopped
	}
	return For(ctx, d)
}

// ContextError returns the error of a done context together with its cause. If last, the last failure before that, is
// not nil, the error includes it too. errors.Is matches all three.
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

// IsContextError reports whether ctx is done and err says so.
func IsContextError(ctx context.Context, err error) bool {
	return ctx.Err() != nil && errors.Is(err, ctx.Err())
}

// Doubling returns an unlimited exponential backoff that starts at first and doubles up to longest. Each delay has up
// to 50% jitter, so that many clients do not retry at the same moment.
func Doubling(first, longest time.Duration) backoff.BackOff {
	first = min(first, Longest)
	longest = min(longest, Longest)

	return backoff.NewExponentialBackOff(
		backoff.WithInitialInterval(first),
		backoff.WithMultiplier(2),
		backoff.WithRandomizationFactor(0.5),
		backoff.WithMaxInterval(max(first, longest)),
		backoff.WithMaxElapsedTime(0), // by default, the backoff library gives up after 15 minutes
	)
}

const (
	firstRetry   = 50 * time.Millisecond
	longestRetry = 5 * time.Second
	stableAfter  = 10 * time.Second
)

// Retries is the backoff for resubscribing. The delay starts at about 50 ms and doubles up to 5 s. It is reset when an
// event arrives, and also when the server drops a subscription that lasted at least 10 s, because a stream may be idle
// for a long time. Retries is not safe for concurrent use.
type Retries struct {
	backoff   backoff.BackOff
	waited    bool      // is true if Wait was called since the last Reset, so the delay has grown
	confirmed time.Time // when the server confirmed the subscription
	due       time.Time // when the current sleep should end; stays set if the sleep is interrupted
}

// NewRetries returns Retries that start at the shortest delay.
func NewRetries() Retries { return Retries{backoff: Doubling(firstRetry, longestRetry)} }

// Wait sleeps before the next attempt. It returns ContextError if ctx is done first.
func (r *Retries) Wait(ctx context.Context) error {
	r.waited = true
	r.due = time.Now().Add(r.backoff.NextBackOff())
	return r.Finish(ctx)
}

// IsInterrupted reports whether a done context interrupted the last wait. If so, call Finish before the next attempt,
// so that a caller with short deadlines makes no more attempts than any other.
func (r *Retries) IsInterrupted() bool { return !r.due.IsZero() }

// Finish sleeps for the rest of an interrupted wait. It returns ContextError if ctx is done first.
func (r *Retries) Finish(ctx context.Context) error {
	if For(ctx, time.Until(r.due)) != nil {
		return ContextError(ctx, nil)
	}

	r.due = time.Time{}
	return nil
}

// RecordConfirmation records that the server has confirmed the subscription. That does not reset the backoff, because
// a server can confirm and drop a subscription again and again.
func (r *Retries) RecordConfirmation() { r.confirmed = time.Now() }

// Reset returns to the shortest delay. It is cheap enough to be called for each event.
func (r *Retries) Reset() {
	if r.waited {
		r.waited = false
		r.backoff.Reset()
	}
}

// WaitAfterDrop sleeps before the next attempt after the server has dropped the subscription. If the subscription had
// lasted at least 10 s, the backoff starts over.
func (r *Retries) WaitAfterDrop(ctx context.Context) error {
	if time.Since(r.confirmed) >= stableAfter {
		r.backoff.Reset()
	}
	return r.Wait(ctx)
}
