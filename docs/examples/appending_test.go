package examples_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// The code of reference/appends.md.

func _(ctx context.Context, client *eventstore.Client, withdrawn, deposited eventstore.EventData) ([]eventstore.WriteResult, error) {
	results, err := client.AppendStreams(ctx, []eventstore.StreamAppend{
		{Stream: "account-1", Expected: 7, Events: []eventstore.EventData{withdrawn}},
		{Stream: "account-2", Expected: eventstore.StreamExists, Events: []eventstore.EventData{deposited}},
		{Stream: "limits", Expected: 3}, // is only checked
	})
	return results, err
}

func _(ctx context.Context, client *eventstore.Client, placed, reserved, confirmed eventstore.EventData) ([]eventstore.WriteResult, error) {
	results, err := client.AppendStreams(ctx, []eventstore.StreamAppend{
		{Stream: "order-1", Expected: 4, Events: []eventstore.EventData{placed}},
		{Stream: "stock-7", Expected: eventstore.Any, Events: []eventstore.EventData{reserved}},
		{Stream: "order-1", Expected: eventstore.Any, Events: []eventstore.EventData{confirmed}},
	})
	return results, err
}

func TestTypedEventsInSeveralStreams(t *testing.T) {
	type paid struct{ Cents int }
	registry := typed.NewRegistry[paid](typed.JSON[paid]("order-paid"))
	dialect := server.Dialect261()
	dialect.TLS = false
	s := eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
	client, err := eventstore.Connect(t.Context(), s.GRPCURL(), eventstore.WithDialer(s.Dial))
	require.NoError(t, err)
	defer client.Close()
	events := registry.Encode(paid{5}).With("user", "ann")
	_, err = client.AppendStreams(t.Context(), []eventstore.StreamAppend{{Stream: "order-1", Expected: eventstore.NoStream, Events: events}})
	require.NoError(t, err)
	stored, err := client.LastEvent(t.Context(), "order-1")
	require.NoError(t, err)
	decoded, err := registry.Decode(stored)
	require.NoError(t, err)
	require.Equal(t, paid{5}, decoded.Value)
	for key, want := range map[string]string{"user": "ann", "$schema.name": "order-paid", "$schema.format": "Json"} {
		var got string
		_, err := typed.Metadata(stored, key, &got)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}
