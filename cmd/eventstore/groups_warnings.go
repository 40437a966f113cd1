package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"

	"github.com/goeventstore/eventstore"
)

// withGroupWarnings returns a client option that prints warnings from package persistent to standard error.
func withGroupWarnings(std stdio) eventstore.Option {
	return eventstore.WithLogger(slog.New(groupWarnings{to: std.err}))
}

// groupWarnings is a log handler that prints warnings about groups as plain sentences. It discards all other log
// records.
type groupWarnings struct {
	to       io.Writer
	hasGroup bool
}

// Enabled implements slog.Handler.
func (w groupWarnings) Enabled(_ context.Context, level slog.Level) bool {
	return w.hasGroup && level >= slog.LevelWarn
}

// Handle implements slog.Handler.
func (w groupWarnings) Handle(_ context.Context, r slog.Record) error {
	text := r.Message
	r.Attrs(func(a slog.Attr) bool {
		text += ": " + a.Value.String()
		return true
	})
	_, err := fmt.Fprintf(w.to, "Warning: %s.\n", printable(text))
	return err
}

// WithAttrs implements slog.Handler.
func (w groupWarnings) WithAttrs(attrs []slog.Attr) slog.Handler {
	w.hasGroup = w.hasGroup || slices.ContainsFunc(attrs, func(a slog.Attr) bool { return a.Key == "group" })
	return w
}

// WithGroup implements slog.Handler.
func (w groupWarnings) WithGroup(string) slog.Handler { return w }
