package readside

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/internal/app/logtopic"
	"github.com/goeventstore/eventstore/internal/base/throttle"
)

// logFilter is the log handler of the shards' listeners. It lets each distinct warning through only once a minute. All
// shards tend to hit the same problem at the same time, and would otherwise flood the log.
type logFilter struct {
	slog.Handler
	limit *throttle.Limiter // limits each kind of problem separately
}

func newLogFilter(log *slog.Logger) *logFilter {
	return &logFilter{Handler: log.Handler(), limit: throttle.NewLimiter(1, time.Minute)}
}

func (q *logFilter) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && q.Handler.Enabled(ctx, level)
}

// Handle logs a listener's warning, unless it was logged recently. It drops what the workers log themselves: handler
// failures, skipped events, waits for a lease, and the error that stops a listener.
func (q *logFilter) Handle(ctx context.Context, r slog.Record) error {
	switch logtopic.Of(ctx) {
	case logtopic.HandlerFailure, logtopic.SkippedEvent, logtopic.LeaseWait:
		return nil
	case logtopic.Other:
	}

	problem, isOfHandler := r.Message, false
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "problem" {
			problem = a.Value.String()
		}
		if err, ok := a.Value.Any().(error); ok && errors.As(err, new(notRejectedError)) {
			isOfHandler = true
		}
		return true
	})

	if isOfHandler || r.Level >= slog.LevelError || !q.limit.Allow(problem) {
		return nil
	}
	return q.Handler.Handle(ctx, r)
}
