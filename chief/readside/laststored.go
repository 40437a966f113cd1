package readside

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
)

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
