package consumer

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
)

// EndOfLog returns the last valid checkpoint of $all, or End if the server does not say it. It can be after the last event
// that a read returns. A forward read from (-1, -1) returns it, which ReadPage does not send.
func EndOfLog(ctx context.Context, c *eventstore.Client, opts []eventstore.CallOption) (eventstore.Checkpoint, error) {
	r, err := c.Call(ctx, &messages.AllRead{Commit: -1, Prepare: -1, Count: 1}, opts...)
	if err != nil {
		return eventstore.End, err
	}
	var page messages.AllPage
	if err := page.Decode(r.Body); err != nil {
		return eventstore.End, fmt.Errorf("%w: %w", eventstore.ErrProtocol, err)
	}
	if page.Result != messages.ReadAllSuccess {
		return eventstore.End, nil
	}
	return eventstore.AfterPosition(eventstore.Position{Commit: page.NextCommit, Prepare: page.NextCommit}), nil
}
