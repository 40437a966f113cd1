package examples_test

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// What the code of this page calls.
var updateBalance = func(context.Context, eventstore.ResolvedEvent) error { return nil }

// The code of reference/listener.md.

func _(ctx context.Context, client *eventstore.Client) error {
	cfg := listener.Config{Name: "balances", Stream: eventstore.AllStreams, Where: eventstore.Category("account")}
	l, err := listener.New(client, cfg, updateBalance)
	if err != nil {
		return err
	}
	return l.Run(ctx)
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
