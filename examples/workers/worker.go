package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/persistent"
)

// workerCommand is the first argument of a worker process.
const workerCommand = "worker"

// A worker prints one message per line: its kind, the order number and the retry count.
const (
	lineFormat  = "%s %d %d\n"
	workerReady = "ready" // the worker has joined the consumer group
	workerStuck = "began" // the worker is hanging mid-order on purpose, waiting for the demo to kill it
	workerDone  = "done"  // the worker has processed an order
)

// work is the main function of a worker process. It handles orders from the persistent subscription until its input is
// closed, which also happens if the parent process is killed.
func work(ctx context.Context, args []string, in io.Reader, out io.Writer) error {
	flags := flag.NewFlagSet("workers "+workerCommand, flag.ContinueOnError)
	target := flags.String("connect", "", "connection string")
	stream := flags.String("stream", "", "stream with the orders")
	stuck := flags.Int64("stuck", 0, "hang on the nth order, counting from 1; 0 finishes all orders")
	if err := flags.Parse(args); err != nil {
		return flag.ErrHelp
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, in)
		cancel()
	}()

	client, err := eventstore.Connect(ctx, *target)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()

	sub, err := persistent.Join(ctx, client, persistent.Config{Stream: *stream, Group: group})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	if _, err := fmt.Fprintf(out, lineFormat, workerReady, 0, 0); err != nil {
		return err
	}

	var n atomic.Int64
	return sub.Run(ctx, 4, func(ctx context.Context, m *persistent.Message) error {
		if m.Retries > 3 {
			return &persistent.NackError{Action: persistent.ActionPark, Reason: "failed four times"}
		}

		if n.Add(1) == *stuck {
			_, _ = fmt.Fprintf(out, lineFormat, workerStuck, m.Event.Number, m.Retries)
			<-ctx.Done() // hang until the parent kills us, leaving this message and others unacknowledged
			return ctx.Err()
		}

		// Fprintf writes the whole line in one call, so that lines from several goroutines are not interleaved.
		_, err := fmt.Fprintf(out, lineFormat, workerDone, m.Event.Number, m.Retries)
		return err
	})
}
