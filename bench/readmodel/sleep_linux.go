package main

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// sleepUntil uses a timer of the kernel, because those of Go round each wait up to a millisecond on Linux. That would make the
// delay of the proxy grow with the number of connections.
func sleepUntil(due time.Time) {
	defer func() { time.Sleep(time.Until(due)) }() // after an error
	left := time.Until(due)
	if left <= 0 {
		return
	}
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return
	}
	timer := os.NewFile(uintptr(fd), "timer")
	defer func() { _ = timer.Close() }()
	if unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(left))}, nil) == nil {
		_, _ = timer.Read(make([]byte, 8))
	}
}
