package eventstoreotel_test

import (
	"context"
	"log"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	eventstoreotel "github.com/goeventstore/eventstore/plugin/otel"
)

// The code of docs/how-to/observability.md.

func connectWithTelemetry(ctx context.Context, connString string) (*eventstore.Client, *eventstoreotel.Telemetry) {
	otel.SetTextMapPropagator(propagation.TraceContext{})
	telemetry := eventstoreotel.New()
	client, err := eventstore.Connect(ctx, connString, eventstore.WithHooks(telemetry))
	if err != nil {
		log.Fatal(err)
	}
	return client, telemetry
}

func appendWithTrace(ctx context.Context, client *eventstore.Client, telemetry *eventstoreotel.Telemetry, event eventstore.EventData) error {
	_, err := client.AppendOne(ctx, "order-7", eventstore.Any, telemetry.InjectOne(ctx, event))
	return err
}

func runObservedListener(ctx context.Context, client *eventstore.Client, telemetry *eventstoreotel.Telemetry, handle listener.Handler) error {
	cfg := listener.Config{Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}
	l, err := listener.New(client, cfg, telemetry.Handler(handle))
	if err != nil {
		return err
	}
	registration, err := telemetry.ObserveListener(l)
	if err != nil {
		log.Fatal(err)
	}
	defer registration.Unregister()
	return l.Run(ctx)
}

func TestTheCodeOfTheManualLinksAHandlerToTheWriter(t *testing.T) {
	defer otel.SetTextMapPropagator(propagation.NewCompositeTextMapPropagator()) // does nothing, like the default
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	client, telemetry := connectWithTelemetry(ctx, eventstoretest.Run(t, eventstoretest.Dev()).GRPCURL())
	defer client.Close()
	r := record()
	placing, writer := r.tracer.Start(ctx, "place order")
	require.NoError(t, appendWithTrace(placing, client, telemetry, eventstore.JSONEvent("order-placed", nil)))
	writer.End()

	var metrics map[string]int64
	require.NoError(t, runObservedListener(ctx, client, r.Telemetry, func(context.Context, eventstore.ResolvedEvent) error {
		metrics = r.metrics(t)
		stop()
		return nil
	}))
	links := r.one(t, "process order-placed").Links
	require.Len(t, links, 1)
	require.Equal(t, writer.SpanContext().SpanID(), links[0].SpanContext.SpanID())
	require.Contains(t, metrics, "eventstoredb.listener.handled{eventstoredb.listener.name=orders}")
}
