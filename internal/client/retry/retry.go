// Package retry counts the failed attempts of a call, and holds the limit on them. Whether it is safe to send a request
// again is decided by package transport.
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

// Budget is what one call has used of its retries. The zero value is that of a new call, and a copy goes on from where
// the original was.
type Budget struct{ failures int }

// Spend records a failed attempt, and reports whether the policy allows another. It is the only function that counts
// attempts or compares them with a limit. It neither blocks nor calls Backoff, so its caller may hold a lock.
func (b *Budget) Spend(p Policy) (mayRetry bool) {
	b.failures++
	return p.MaxAttempts == 0 || b.failures < p.MaxAttempts
}

// Failures returns how many attempts have failed.
func (b *Budget) Failures() int { return b.failures }

// Outlasts reports whether a call whose attempts all fail would be retried for at least the given time.
func (p Policy) Outlasts(d time.Duration) bool {
	const endless = 1000 // caps the attempts, because zero delays would never add up to d
	delays := p.Backoff()
	// Check MaxElapsedTime separately: it is measured in real time, and the loop below only simulates the waits.
	timed, isTimed := delays.(*backoff.ExponentialBackOff)
	if isTimed && timed.MaxElapsedTime > 0 && timed.MaxElapsedTime <= d {
		return false
	}

	var b Budget
	for d > 0 && b.failures+1 < endless {
		wait := delays.NextBackOff()
		if wait == backoff.Stop || !b.Spend(p) {
			return false
		}
		d -= wait
	}
	return true
}

// IsEndless reports whether a call with these delays is sure to be retried until its context is done.
func (p Policy) IsEndless(delays backoff.BackOff) bool {
	exponential, isExponential := delays.(*backoff.ExponentialBackOff)
	return isExponential && exponential.MaxElapsedTime == 0 && p.MaxAttempts == 0
}
