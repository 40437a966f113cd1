package bookkeeping

import (
	"context"
	"errors"
	"log/slog"

	"github.com/goeventstore/eventstore"
)

// Limit gives a stream a $maxCount if it has none, and keeps its other metadata. Deleting a stream removes the limit, and
// the next append does not show that. So call Limit again after some appends. An error is only logged, because the events
// are stored and the next call tries again.
func Limit(ctx context.Context, c *eventstore.Client, stream string, count int64, opts ...eventstore.CallOption) {
	m, err := c.Metadata(ctx, stream, opts...)
	if err == nil && m.MaxCount == 0 && !m.SoftDeleted() {
		m.MaxCount = count
		_, err = c.SetMetadata(ctx, stream, m.Version, m, opts...)
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, eventstore.ErrWrongExpectedVersion) { // another writer was first
		c.Logger().LogAttrs(ctx, slog.LevelWarn, "cannot limit the length of a stream",
			slog.String("stream", stream), slog.Any("err", err))
	}
}
