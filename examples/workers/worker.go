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

// The messages that a worker prints, one in each line: the kind, the number of the order and its retries.
const (
	lineFormat  = "%s %d %d\n"
	workerReady = "ready" // it has joined the group
	workerBegan = "began" // it processes the order that it will not finish
	workerDone  = "done"  // it has processed an order
)

// work processes messages of the group until in ends. This also happens when the parent process is killed.
func work(ctx context.Context, args []string, in io.Reader, out io.Writer) error {
	flags := flag.NewFlagSet("workers "+workerCommand, flag.ContinueOnError)
	target := flags.String("connect", "", "target of the server")
	stream := flags.String("stream", "", "stream with the orders")
	stuck := flags.Int64("stuck", 0, "never finish the order with this count, from 1 on; 0 finishes all")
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
	sub, err := persistent.Join(ctx, client, persistent.Config{Stream: *stream, Group: group, Window: 64})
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
			_, _ = fmt.Fprintf(out, lineFormat, workerBegan, m.Event.Number, m.Retries)
			<-ctx.Done() // the process is killed here, before it has acknowledged this order and others
			return ctx.Err()
		}
		// Fprintf writes the line at once, so that the lines of several goroutines are not mixed.
		_, err := fmt.Fprintf(out, lineFormat, workerDone, m.Event.Number, m.Retries)
		return err
	})
}
