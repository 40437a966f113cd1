package examples_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/persistent"
)

// What the code of this page calls.
var (
	errInvalidOrder = errors.New("the order is not valid")
	bill            = func(context.Context, eventstore.ResolvedEvent) error { return nil }
)

// The code of reference/persistent.md.

func _(ctx context.Context, client *eventstore.Client) error {
	settings := persistent.DefaultSettings()
	settings.MessageTimeout = time.Minute
	sub, err := persistent.CreateAndJoin(ctx, client, persistent.Config{Stream: "orders", Group: "billing"}, settings)
	if err != nil {
		return err
	}
	defer sub.Close()
	return sub.Run(ctx, 8, func(ctx context.Context, m *persistent.Message) error {
		err := bill(ctx, m.ResolvedEvent)
		if errors.Is(err, errInvalidOrder) {
			return &persistent.NackError{Action: persistent.ActionPark, Reason: err.Error()}
		}
		return err
	})
}

func _(ctx context.Context, sub *persistent.Subscription) error {
	m, err := sub.Recv(ctx)
	if err != nil {
		return err
	}
	if err := bill(ctx, m.ResolvedEvent); err != nil {
		return m.RetryAfter(ctx, 5*time.Second, err.Error())
	}
	return m.Ack(ctx)
}

func _(ctx context.Context, connectionString string) error {
	a, err := admin.New(connectionString) // the same as for eventstore.Connect
	if err != nil {
		return err
	}
	parked, err := a.Parked(ctx, "orders", "billing", 10)
	if err != nil {
		return err
	}
	for _, m := range parked {
		fmt.Println(m.EventNumber, m.EventType, m.Reason)
	}
	return a.ReplayParked(ctx, "orders", "billing")
}

func _(ctx context.Context, client *eventstore.Client) error {
	sub, err := persistent.CreateAndJoin(ctx, client, persistent.Config{
		Stream: eventstore.AllStreams, Group: "billing",
		Where: eventstore.Category("order").Or("invoice"),
	}, persistent.DefaultSettings())
	if err != nil {
		return err
	}
	defer sub.Close()
	return sub.RunEvents(ctx, 8, bill)
}
