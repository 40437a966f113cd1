package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// The command dev must end and remove its certificate, whatever happens to the process that has started it.

// untilParentEnds returns a context that also ends with the terminal, and with withStdin when in closes. Until stop is
// called, a write to a closed pipe fails instead of killing the process.
func untilParentEnds(ctx context.Context, in io.Reader, withStdin bool) (_ context.Context, stop func()) {
	brokenPipes := make(chan os.Signal, 1) // nobody receives
	signal.Notify(brokenPipes, syscall.SIGPIPE)
	ctx, cancel := context.WithCancel(ctx)
	stopHangups := func() {}
	if !signal.Ignored(syscall.SIGHUP) { // as with nohup
		ctx, stopHangups = signal.NotifyContext(ctx, syscall.SIGHUP)
	}
	if withStdin {
		go func() { // a read cannot be interrupted, so this may last until the process ends
			_, _ = io.Copy(io.Discard, in)
			cancel()
		}()
	}
	return ctx, func() {
		cancel()
		stopHangups()
		signal.Stop(brokenPipes)
	}
}

// logPatience is how long a shutdown waits for a reader of the log.
const logPatience = time.Second
