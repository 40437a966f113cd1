package main

import (
	"syscall"
	"time"
)

// sleepUntil avoids the timers of Go, which on Linux round each wait up to a millisecond. That would make the delay of the proxy
// grow with the number of connections.
func sleepUntil(due time.Time) {
	for left := time.Until(due); left > 0; left = time.Until(due) {
		wait := syscall.NsecToTimespec(int64(left))
		_ = syscall.Nanosleep(&wait, nil) // a signal can interrupt it
	}
}
