package readside

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
)

// replaceStored updates a stream whose last event holds its current value. It appends value as JSON if the stream is
// still at the expected version, and returns the new version.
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

// keptValues is the $maxCount of streams that get a new event for each update of a value. Older events are deleted.
const keptValues = 10
