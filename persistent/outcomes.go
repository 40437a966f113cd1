package persistent

import (
	"math/bits"
	"time"
)

// A message uses up its retries from the moment that a worker takes it. So when the service that the handlers call is
// down or rejects calls, the number of good messages that get parked is proportional to the window. This file tells
// such an outage from a few bad messages, for which the window should grow.

// quietTime is how long a window does not grow after many failures. A rate limit accepts some calls and then rejects
// all others, and a window that followed each of these phases would use up retries with its changes.
const quietTime = 30 * time.Second

// outcomes records whether the last messages have failed at their first attempt in this worker. Later attempts do not
// count, because a single bad message fails many times, and would look like an outage when there is little else to do.
type outcomes struct {
	failed   uint64        // a bit for each message; the lowest bit is the latest message
	quietEnd time.Duration // until when the window does not grow
}

func (o *outcomes) addSuccess() { o.failed <<= 1 }

func (o *outcomes) addFailure(now time.Duration) {
	o.failed = o.failed<<1 | 1
	if o.failuresOfLast(50) >= defaultWindow {
		o.quietEnd = now + quietTime
	}
}

func (o *outcomes) failuresOfLast(n int) int { return bits.OnesCount64(o.failed & (1<<n - 1)) }

// mostlyFail reports whether the window must return to defaultWindow.
func (o *outcomes) mostlyFail() bool { return o.failuresOfLast(2*defaultWindow) >= defaultWindow }

// forbidGrowth reports whether the window must not grow. Half a window of messages that wait for a retry is a reason to
// grow, so half a window of failures in a row must already prevent it.
func (o *outcomes) forbidGrowth(now time.Duration) bool {
	return now < o.quietEnd || o.mostlyFail() || o.failuresOfLast(defaultWindow/2) == defaultWindow/2
}
