package readside

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"
)

// quiet passes on the warnings of listeners to the logger of the client. The many listeners of a process have the same problems
// at the same time, so it logs each problem once a minute. It leaves out what workers log themselves: failures of handlers,
// skipped events, waits for leases, and the error that ends a listener.
type quiet struct {
	slog.Handler
	mu     sync.Mutex
	logged map[string]time.Time // when each problem was logged
}

func (q *quiet) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && q.Handler.Enabled(ctx, level)
}

func (q *quiet) Handle(ctx context.Context, r slog.Record) error {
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
	if isOfHandler || r.Message == "a listener has given up on an event" || r.Message == "a listener is waiting" || r.Level >= slog.LevelError {
		return nil
	}
	q.mu.Lock()
	isDue := time.Since(q.logged[problem]) >= time.Minute && problem != "the handler fails"
	if isDue {
		q.logged[problem] = time.Now()
	}
	q.mu.Unlock()
	if !isDue {
		return nil
	}
	return q.Handler.Handle(ctx, r)
}
