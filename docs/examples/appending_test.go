package examples_test

import (
	"context"

	"github.com/goeventstore/eventstore"
)

// The code of appending.md.

func _(ctx context.Context, client *eventstore.Client, withdrawn, deposited eventstore.EventData) ([]eventstore.WriteResult, error) {
	results, err := client.AppendStreams(ctx, []eventstore.StreamAppend{
		{Stream: "account-1", Expected: 7, Events: []eventstore.EventData{withdrawn}},
		{Stream: "account-2", Expected: eventstore.StreamExists, Events: []eventstore.EventData{deposited}},
		{Stream: "limits", Expected: 3}, // is only checked
	})
	return results, err
}
