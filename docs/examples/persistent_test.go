package examples_test

import (
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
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
	cfg := persistent.Config{Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Group: "billing"}
	sub, err := persistent.CreateAndJoin(ctx, client, cfg, settings)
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
