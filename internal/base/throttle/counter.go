package throttle

import (
	"sync"
	"time"
)

// The shortest and the longest interval between two log messages of a Counter.
const (
	firstPause   = time.Second
	longestPause = 10 * time.Minute
)

// Counter decides when to log something that can happen very often, with growing intervals between messages. The
// interval is reset after a quiet period. The zero value is ready to use, and is safe for concurrent use.
type Counter struct {
	mu    sync.Mutex
	next  time.Time // when the next message may be logged
	pause time.Duration
	times int // occurrences since the last logged message
}

// Happened is called each time. If due is true, the caller logs a message. times says how often it happened since the
// last one.
func (c *Counter) Happened() (times int, due bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	c.times++
	if now.Before(c.next) {
		return c.times, false
	}

	if now.Sub(c.next) >= c.pause {
		c.pause = 0
	}
	c.pause = min(max(2*c.pause, firstPause), longestPause)
	times = c.times
	c.next = now.Add(c.pause)
	c.times = 0
	return times, true
}
