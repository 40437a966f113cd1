// Package retry decides whether a call has a retry left, and how long it waits for it. Whether it is safe to send a
// request again is decided by package transport.
package retry

import (
	"time"

	"github.com/cenkalti/backoff/v4"
)

// Policy holds the settings for the retries of a client's calls.
type Policy struct {
	MaxAttempts int                    // the most attempts of one call; 0 means no limit
	Backoff     func() backoff.BackOff // returns a new sequence of delays
}

// Budget is what one call has used of its retries. The zero value is that of a new call, and gets its sequence of
// delays when it first needs one.
type Budget struct {
	failures int
	delays   backoff.BackOff
}

// NewBudget returns a budget whose sequence of delays begins now, which matters if that sequence has a time limit.
func (p Policy) NewBudget() Budget { return Budget{delays: p.Backoff()} }

// NoBackoff is the argument of Next for an attempt that follows at once.
const NoBackoff = false

// Next records a failed attempt, and returns the delay before the next one, or false if the policy allows none. Every
// limit on retries is applied here. With needsBackoff it runs code of the user, so the caller must not hold a lock.
func (b *Budget) Next(p Policy, needsBackoff bool) (delay time.Duration, mayRetry bool) {
	b.failures++
	if p.MaxAttempts > 0 && b.failures >= p.MaxAttempts {
		return 0, false
	}
	if !needsBackoff {
		return 0, true
	}

	if b.delays == nil {
		b.delays = p.Backoff()
	}
	delay = b.delays.NextBackOff()
	return delay, delay != backoff.Stop
}

// ContinueFrom makes b count on from where other is. b keeps its own sequence of delays, which cannot be shared.
func (b *Budget) ContinueFrom(other Budget) { b.failures = other.failures }

// RestartDelays goes back to the first delay, unless that could change how long the call keeps trying.
func (b *Budget) RestartDelays(p Policy) {
	exponential, isExponential := b.delays.(*backoff.ExponentialBackOff)
	if isExponential && exponential.MaxElapsedTime == 0 && p.MaxAttempts == 0 {
		b.delays = nil
	}
}

// Failures returns how many attempts have failed.
func (b *Budget) Failures() int { return b.failures }

// Outlasts reports whether a call whose attempts all fail would be retried for at least the given time.
func (p Policy) Outlasts(d time.Duration) bool {
	const endless = 1000 // caps the attempts, because zero delays would never add up to d
	b := p.NewBudget()
	// Check MaxElapsedTime separately: it is measured in real time, and the loop below only simulates the waits.
	timed, isTimed := b.delays.(*backoff.ExponentialBackOff)
	if isTimed && timed.MaxElapsedTime > 0 && timed.MaxElapsedTime <= d {
		return false
	}

	for d > 0 && b.failures+1 < endless {
		wait, mayRetry := b.Next(p, true)
		if !mayRetry {
			return false
		}
		d -= wait
	}
	return true
}
