package transport

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// recordsAMinute is how many records with the same message the default logger passes on in a minute.
const recordsAMinute = 10

// DefaultLogger returns the logger of a client without WithLogger. It passes warnings and errors on to the logger that
// slog.Default returns at that time. Of each message it passes on recordsAMinute records. The next one that it passes
// on has the attribute "dropped", with the number of those that it has left out.
func DefaultLogger() *slog.Logger {
	return slog.New(&defaultHandler{rates: &rates{byMessage: make(map[string]rate)}, handler: func() slog.Handler { return slog.Default().Handler() }})
}

type defaultHandler struct {
	rates   *rates
	handler func() slog.Handler
}

func (h *defaultHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && slog.Default().Enabled(ctx, level)
}

func (h *defaultHandler) Handle(ctx context.Context, r slog.Record) error {
	allowed, dropped := h.rates.allow(r.Message)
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
	return &defaultHandler{h.rates, func() slog.Handler { return h.handler().WithAttrs(attrs) }}
}

func (h *defaultHandler) WithGroup(name string) slog.Handler {
	return &defaultHandler{h.rates, func() slog.Handler { return h.handler().WithGroup(name) }}
}

// rates counts the records of each message. Messages are constants, so the map stays small.
type rates struct {
	mu        sync.Mutex
	byMessage map[string]rate
}

type rate struct {
	since   time.Time // when the minute began
	records int
}

// allow counts a record. dropped is how many were not allowed since the last one that was.
func (r *rates) allow(message string) (allowed bool, dropped int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	minute := r.byMessage[message]
	if time.Since(minute.since) >= time.Minute {
		minute, dropped = rate{since: time.Now()}, max(0, minute.records-recordsAMinute)
	}
	minute.records++
	r.byMessage[message] = minute
	return minute.records <= recordsAMinute, dropped
}

// Logger returns a logger that calls the handler of l with Call, because that handler may close the client.
func (w *Workers) Logger(l *slog.Logger) *slog.Logger { return slog.New(userHandler{l.Handler(), w}) }

type userHandler struct {
	slog.Handler
	workers *Workers
}

func (h userHandler) Handle(ctx context.Context, r slog.Record) (err error) {
	h.workers.Call(func() { err = h.Handler.Handle(ctx, r) })
	return err
}

func (h userHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return userHandler{h.Handler.WithAttrs(attrs), h.workers}
}

func (h userHandler) WithGroup(name string) slog.Handler {
	return userHandler{h.Handler.WithGroup(name), h.workers}
}
