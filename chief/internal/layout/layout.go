// Package layout defines the streams in which a service's read sides keep their state, and the mapping from entities to
// shards. Package readside writes these streams, and package compaction reads them.
package layout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf16"

	"github.com/goeventstore/eventstore"
)

// ControlFormat is the version of the events in the ControlStream.
const ControlFormat = 1

// ControlStream returns the stream whose last event lists the read sides.
func ControlStream(service string) string { return service + "~readsides" }

// CheckpointPrefix returns the part of a stream name that precedes the CheckpointName.
func CheckpointPrefix(service string) string { return service + "~readside~" }

// CheckpointName returns the name of the checkpoint and the lease of a shard.
func CheckpointName(side string, generation, shard int) string {
	return fmt.Sprintf("%s~%d~%d", side, generation, shard)
}

// SkippedStream returns the stream with links to the events that a read side has skipped.
func SkippedStream(service, side string) string { return service + "~readside~skipped~" + side }

// EntityOf returns the entity ID in a stream name. It relies on service names not containing "-".
func EntityOf(stream string) string {
	_, id, _ := strings.Cut(stream, "-")
	return id
}

// ShardOf returns the shard that an entity belongs to, from 0 to shards-1. It implements readside.ShardOf.
func ShardOf(entityID string, shards int) int {
	var hash int32
	for _, unit := range utf16.Encode([]rune(entityID)) {
		hash = 31*hash + int32(unit)
	}
	if hash < 0 {
		hash = -hash // MinInt32 stays negative, but the conversion to uint32 below yields its absolute value
	}
	return int(uint32(hash) % uint32(shards))
}

// LastStored decodes the last event of a stream into value. It reads from the leader, because a follower can lag. If
// the stream does not exist, it returns NoStream and leaves value unchanged.
func LastStored(ctx context.Context, c *eventstore.Client, stream string, value any) (eventstore.ExpectedVersion, error) {
	e, err := c.ReadEvent(ctx, stream, eventstore.End, eventstore.RawLinks(), eventstore.RequireLeader(true))
	if errors.Is(err, eventstore.ErrStreamNotFound) {
		return eventstore.NoStream, nil
	}
	if err != nil {
		return 0, err
	}

	if err := json.Unmarshal(e.Event.Data, value); err != nil {
		return 0, fmt.Errorf("decode %d@%s: %w", e.Event.Number, stream, err)
	}
	return eventstore.ExpectedVersion(e.Event.Number), nil
}
