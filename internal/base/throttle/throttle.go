// Package throttle decides when a message that would flood the log is written. It has one type for each kind of
// message:
//
//   - [Limiter] allows a fixed number of messages per interval for each key.
//   - [Reminder] is for a problem with a beginning and an end, and repeats its message at growing intervals.
//   - [Counter] is for something that happens many times a second, and counts how often it happened in between.
package throttle

import (
	"sync"
	"time"
)

// Limiter allows a burst of messages per interval for each key. An interval begins with its first message. Keys are
// never forgotten, so they must come from a small set, such as constant messages. A Limiter is safe for concurrent use.
type Limiter struct {
	burst    int
	interval time.Duration

	mu      sync.Mutex
	windows map[string]window
}

// window counts the messages of one key during the current interval.
type window struct {
	startedAt time.Time
	messages  int // all messages in the interval, including the suppressed ones
}

// NewLimiter returns a Limiter that allows burst messages per interval.
func NewLimiter(burst int, interval time.Duration) *Limiter {
	return &Limiter{burst: burst, interval: interval, windows: make(map[string]window)}
}

// Allow counts a message and reports whether to log it.
func (l *Limiter) Allow(key string) bool {
	allowed, _ := l.Count(key)
	return allowed
}

// Count is like Allow. For an allowed message, it also returns how many were dropped since the previous allowed one.
func (l *Limiter) Count(key string) (allowed bool, dropped int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	w := l.windows[key]
	if time.Since(w.startedAt) >= l.interval {
		dropped = max(0, w.messages-l.burst)
		w = window{startedAt: time.Now()}
	}
	w.messages++
	l.windows[key] = w
	return w.messages <= l.burst, dropped
}
