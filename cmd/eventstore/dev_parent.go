package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// This file lets "eventstore dev" shut down cleanly, and delete its temporary TLS certificate, if its parent dies.

// untilParentExits returns a context that is canceled when the terminal hangs up or, if withStdin is set, when in
// reaches EOF. The caller must call stop.
func untilParentExits(ctx context.Context, in io.Reader, withStdin bool) (_ context.Context, stop func()) {
	// Catch SIGPIPE until stop is called, so that writing to a closed pipe fails instead of killing the process.
	// Nothing needs to receive from the channel.
	brokenPipes := make(chan os.Signal, 1)
	signal.Notify(brokenPipes, syscall.SIGPIPE)

	ctx, cancel := context.WithCancel(ctx)
	stopHangups := func() {}
	if !signal.Ignored(syscall.SIGHUP) { // keep ignoring hangups under nohup
		ctx, stopHangups = signal.NotifyContext(ctx, syscall.SIGHUP)
	}

	if withStdin {
		// A blocked read cannot be interrupted, so this goroutine may live until the process exits.
		go func() {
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

// logFlushTimeout is how long shutdown may block on writing the log when nothing is reading standard error.
const logFlushTimeout = time.Second
