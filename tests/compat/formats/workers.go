package main

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// filteringWorker is the worker of the sample "workers".
var filteringWorker = persistent.Config{Stream: groupStream, Group: "mail", Where: eventstore.EventTypePrefix("refunded", "paid")}

// writeWorkers writes a log with a group whose last worker had a filter.
func writeWorkers(ctx context.Context, folder string, _ []samples.Checkpoint) error {
	err := record(ctx, folder,
		func(ctx context.Context, r *running) error {
			g, err := persistent.CreateAndJoin(ctx, r.client, filteringWorker, persistent.DefaultSettings())
			if err != nil {
				return err
			}
			return g.Close()
		},
		add(groupStream, eventstore.NoStream, event("placed", "1"), event("paid", "2")),
	)
	if err != nil {
		return err
	}
	return writeExpected(ctx, folder)
}
