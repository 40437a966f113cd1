package pause

import (
	"time"

	"github.com/cenkalti/backoff/v4"
)

const (
	firstEndless   = 100 * time.Millisecond
	longestEndless = 30 * time.Second
)

// Endless wraps b for work that must be retried forever. Once b returns backoff.Stop, the delays restart at 100 ms and
// double up to 30 s.
func Endless(b backoff.BackOff) backoff.BackOff { return &endless{b} }

type endless struct{ backoff.BackOff }

func (e *endless) NextBackOff() time.Duration {
	if d := e.BackOff.NextBackOff(); d != backoff.Stop {
		return d
	}
	e.BackOff = Doubling(firstEndless, longestEndless)
	return e.BackOff.NextBackOff()
}
