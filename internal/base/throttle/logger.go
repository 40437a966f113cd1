package throttle

import (
	"context"
	"log/slog"
	"time"
)

// recordsAMinute is how many log records with the same message the default logger writes per minute.
const recordsAMinute = 10

// DefaultLogger returns the logger for a program that has not chosen one. It forwards warnings and errors to the
// current slog.Default, but at most recordsAMinute records per minute for each message. The next forwarded record has
// the attribute "dropped" with the number of suppressed records.
func DefaultLogger() *slog.Logger {
	return slog.New(&defaultHandler{
		limit:   NewLimiter(recordsAMinute, time.Minute),
		handler: func() slog.Handler { return slog.Default().Handler() },
	})
}

// defaultHandler forwards warnings and errors to the handler of slog.Default, at a limited rate for each message.
type defaultHandler struct {
	limit   *Limiter
	handler func() slog.Handler
}

func (h *defaultHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && slog.Default().Enabled(ctx, level)
}

func (h *defaultHandler) Handle(ctx context.Context, r slog.Record) error {
	allowed, dropped := h.limit.Count(r.Message)
	if !allowed {
		return nil
	}

	if dropped > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("dropped", dropped))
	}
	return h.handler().Handle(ctx, r)
}

func (h *defaultHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &defaultHandler{h.limit, func() slog.Handler { return h.handler().WithAttrs(attrs) }}
}

func (h *defaultHandler) WithGroup(name string) slog.Handler {
	return &defaultHandler{h.limit, func() slog.Handler { return h.handler().WithGroup(name) }}
}
