package readside

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/internal/app/logtopic"
	"github.com/goeventstore/eventstore/internal/base/throttle"
)

// quiet passes on the warnings of listeners to the logger of the client. The many listeners of a process have the same problems
// at the same time, so it logs each problem once a minute. It leaves out what workers log themselves: failures of handlers,
// skipped events, waits for leases, and the error that ends a listener.
type quiet struct {
	slog.Handler
	limit *throttle.Limiter // by problem
}

func newQuiet(log *slog.Logger) *quiet {
	return &quiet{Handler: log.Handler(), limit: throttle.NewLimiter(1, time.Minute)}
}

func (q *quiet) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && q.Handler.Enabled(ctx, level)
}

func (q *quiet) Handle(ctx context.Context, r slog.Record) error {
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
		if err, ok := a.Value.Any().(error); ok && errors.As(err, new(noRefusalError)) {
			isOfHandler = true
		}
		return true
	})
	if isOfHandler || r.Level >= slog.LevelError || !q.limit.Allow(problem) {
		return nil
	}
	return q.Handler.Handle(ctx, r)
}
