package examples_test

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// The code of reference/reads.md.

func _(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadStream(ctx, "account-7", eventstore.Start) {
		if err != nil {
			return err
		}
		fmt.Println(e.Event.Number, e.Event.Type)
	}
	return nil
}

func _(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadAll(ctx, eventstore.Start, eventstore.Category("account")) {
		if err != nil {
			return err
		}
		fmt.Println(e.Position, e.Event.Stream, e.Event.Type)
	}
	return nil
}
