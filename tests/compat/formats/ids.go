package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// The file with the last record of a StreamStore, and the prefix of that store.
const (
	recordFile = "record.json"
	idsPrefix  = "checkpoint-"
)

// writeIDs writes a checkpoint with an id in a file, in bbolt and in a stream.
func writeIDs(ctx context.Context, folder string, _ []samples.Checkpoint) error {
	err := errors.Join(
		samples.Listen(ctx, listener.FileStore(folder), samples.SampleEvent),
		withBolt(folder, func(s listener.Store) error { return samples.Listen(ctx, s, samples.SampleEvent) }),
		samples.Pack(filepath.Join(folder, boltFile)),
	)
	if err != nil {
		return err
	}
	return samples.WithServer(ctx, func(c *eventstore.Client) error {
		if err := samples.Listen(ctx, listener.StreamStore(c, idsPrefix), samples.SampleEvent); err != nil {
			return err
		}
		last, err := c.LastEvent(ctx, idsPrefix+samples.IDName)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(folder, recordFile), last.Event.Data, 0o600)
	})
}
