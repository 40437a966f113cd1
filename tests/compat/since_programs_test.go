package compat

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// This program uses what commit a65dd4a5 has added. Its CheckFormats has the test TestTheLinesOfCheckFormats.

func TestAListenerThatStartsAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		for _, day := range []string{"monday", "tuesday", "wednesday"} {
			_, err := client.AppendOne(t.Context(), "days", eventstore.Any, eventstore.JSONEvent(day, struct{}{}))
			require.NoError(t, err)
			time.Sleep(time.Minute)
		}
		from, err := subscription.Since(t.Context(), client, "days", time.Now().Add(-150*time.Second))
		require.NoError(t, err)

		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var days []string
		cfg := listener.Config{Stream: "days", From: from, OnCaughtUp: func(context.Context) { stop() }}
		l, err := listener.New(client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			days = append(days, e.Event.Type)
			return nil
		})
		require.NoError(t, err)
		require.NoError(t, l.Run(ctx))
		require.Equal(t, []string{"tuesday", "wednesday"}, days)
	})
}
