package readside

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/bookkeeping"
)

// lastStored reads the value in the last event of a stream from the leader, because a follower can have an old one. Without the
// stream, it returns NoStream and leaves value as it is.
func lastStored(ctx context.Context, c *eventstore.Client, stream string, value any) (eventstore.ExpectedVersion, error) {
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

// replaceStored appends a value to a stream in place of the one that has the version, and returns its version.
func replaceStored(
	ctx context.Context, c *eventstore.Client, stream string, version eventstore.ExpectedVersion, kind string, value any,
) (eventstore.ExpectedVersion, error) {
	result, err := c.Append(ctx, stream, version, []eventstore.EventData{eventstore.JSONEvent(kind, value)}, eventstore.RequireLeader(true))
	if err != nil {
		return version, err
	}
	if version == eventstore.NoStream || result.Last%keptValues == 0 {
		bookkeeping.Limit(ctx, c, stream, keptValues, eventstore.RequireLeader(true))
	}
	return result.Last, nil
}

// keptValues is the $maxCount of the streams of replaceStored.
const keptValues = 10
