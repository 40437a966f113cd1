package main

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

func TestTheFilterOfTheLastWorker(t *testing.T) {
	// join receives a message, and returns its type and the warnings of the worker.
	join := func(t *testing.T, r *running, where eventstore.Filter) (eventType, warnings string) {
		t.Helper()
		var log strings.Builder
		logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		c, err := eventstore.Connect(t.Context(), r.server.AdminURL(), eventstore.WithLogger(logger))
		require.NoError(t, err)
		cfg := filteringWorker
		cfg.Where = where
		g, err := persistent.Join(t.Context(), c, cfg)
		require.NoError(t, err)
		m, err := g.Recv(t.Context())
		require.NoError(t, err)
		require.NoError(t, g.Close())
		require.NoError(t, c.Close())
		return m.Event.Type, log.String()
	}
	samples.Each(t, root, "workers", func(t *testing.T, folder string, _ []samples.Checkpoint) {
		openTwice(t, folder, func(t *testing.T, r *running) {
			eventType, warnings := join(t, r, filteringWorker.Where)
			require.Equal(t, "paid", eventType)
			require.Empty(t, warnings)
			requireLast(t, r, "$persistentsubscription-orders::mail-where", 0, "$WorkerFilter")
		}, func(t *testing.T, r *running) {
			_, warnings := join(t, r, eventstore.EventTypePrefix("paid"))
			require.Contains(t, warnings, "refunded", "the warning names the filter of the sample")
		})
	})
}
