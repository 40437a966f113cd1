package bookkeeping

import (
	"context"
	"errors"
	"log/slog"

	"github.com/goeventstore/eventstore"
)

// Limit sets $maxCount on a stream that has none, preserving its other metadata. Deleting a stream removes the limit
// without the next append revealing it, so call Limit again every few appends. Errors are only logged, because the
// events are already stored and the next call retries.
func Limit(ctx context.Context, c *eventstore.Client, stream string, count int64, opts ...eventstore.CallOption) {
	m, err := c.Metadata(ctx, stream, opts...)
	if err == nil && m.MaxCount == 0 && !m.SoftDeleted() {
		m.MaxCount = count
		_, err = c.SetMetadata(ctx, stream, m.Version, m, opts...)
	}

	// A version conflict only means that another writer has set the metadata first.
	if err != nil && ctx.Err() == nil && !errors.Is(err, eventstore.ErrWrongExpectedVersion) {
		c.Logger().LogAttrs(ctx, slog.LevelWarn, "cannot set $maxCount on a stream",
			slog.String("stream", stream), slog.Any("err", err))
	}
}
