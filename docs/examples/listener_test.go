package examples_test

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
)

// What the code of this page calls.
var (
	updateBalance  = func(context.Context, eventstore.ResolvedEvent) error { return nil }
	correctBalance = updateBalance
)

// The code of reference/listener.md.

func _(ctx context.Context, client *eventstore.Client) error {
	l, err := listener.New(client, listener.Config{
		Name:      "balances",
		Stream:    eventstore.AllStreams,
		Where:     eventstore.Category("account"),
		Store:     listener.FileStore("checkpoints"),
		OnFailure: listener.RetryThenHold(5),
	}, updateBalance)
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

func _(ctx context.Context, client *eventstore.Client, handler listener.Handler) error {
	l, err := listener.New(client, listener.Config{
		Name: "balances", Stream: eventstore.AllStreams, Where: eventstore.Category("account"),
		Store: listener.StreamStore(client, "checkpoint-"), Owner: os.Getenv("POD_NAME"), ReclaimLease: true,
	}, handler)
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

func _(ctx context.Context, client *eventstore.Client, handler listener.Handler) error {
	accounts := eventstore.Category("account")
	fan, err := listener.NewFanout(client, listener.FanoutConfig{Stream: eventstore.AllStreams, Where: accounts})
	if err != nil {
		return err
	}
	go fan.Run(ctx)
	l, err := listener.New(client, listener.Config{Name: "balances", Stream: eventstore.AllStreams, Where: accounts, Fanout: fan}, handler)
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

func _(ctx context.Context, client *eventstore.Client, l *listener.Listener) error {
	for f, err := range listener.Failures(ctx, client, listener.SkippedStream("balances")) {
		if err != nil {
			return err
		}
		fmt.Println(f.Stream, f.Number, f.Attempts, f.Error)
	}
	handled, err := l.ReplayFailed(ctx)
	if err != nil {
		return err
	}
	fmt.Println(handled, "events were handled")
	return nil
}

func _(ctx context.Context, l *listener.Listener) error {
	_, err := l.RunPatch(ctx, listener.PatchConfig{Name: "fees of March"}, func(ctx context.Context, e eventstore.ResolvedEvent) error {
		return correctBalance(ctx, e)
	})
	return err
}

func _(ctx context.Context, client *eventstore.Client, l *listener.Listener, event eventstore.EventData) error {
	written, err := client.AppendOne(ctx, "account-7", eventstore.Any, event)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return l.WaitFor(ctx, "account-7", int64(written.Last))
}

func _(ctx context.Context, l *listener.Listener, after eventsrc.State[Account]) error {
	return eventsrc.WaitFor(ctx, l, after.Token())
}
