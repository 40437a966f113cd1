package examples_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

func TestWideningAFilterWithoutARebuild(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	var handled []string
	// release appends an event to a stream, and runs a listener until it has caught up.
	release := func(cfg listener.Config, stream string) error {
		_, err := client.AppendOne(t.Context(), stream, eventstore.Any, eventstore.JSONEvent("placed", 1))
		require.NoError(t, err)

		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		cfg.OnCaughtUp = func(context.Context) { stop() }
		l, err := listener.New(client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			handled = append(handled, e.Event.Stream)
			return nil
		})
		require.NoError(t, err)
		return l.Run(ctx)
	}

	cfg := listener.Config{Name: "orders", Stream: eventstore.AllStreams, Store: listener.MemoryStore()}
	cfg.Where = eventstore.Category("order")
	require.NoError(t, release(cfg, "order-1"))

	cfg.Where = eventstore.Category("order").Or("refund")
	require.ErrorIs(t, release(cfg, "order-2"), eventstore.ErrArgument)

	cfg.Where = eventstore.Category("order").Or("refund")
	cfg.PreviousWhere = eventstore.Category("order")
	require.NoError(t, release(cfg, "refund-1"))
	require.Equal(t, []string{"order-1", "order-2", "refund-1"}, handled)
}
