package eventstoreotel_test

import (
	"context"
	"errors"
	"log"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	eventstoreotel "github.com/goeventstore/eventstore/plugin/otel"
	"github.com/goeventstore/eventstore/typed"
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
	cfg := listener.Config{Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Report: true}
	l, err := listener.New(client, cfg, telemetry.Handler(handle))
	if err != nil {
		return err
	}
	registration, err := telemetry.ObserveListener(l)
	if err != nil {
		return err
	}
	defer registration.Unregister()
	return l.Run(ctx)
}

type orderPlaced struct{}

func handleWithOwnSpan(ctx context.Context, telemetry *eventstoreotel.Telemetry, tracer trace.Tracer, e typed.Event[orderPlaced]) bool {
	ctx, span := tracer.Start(telemetry.Extract(ctx, e.ResolvedEvent), "handle "+e.Event.Type)
	defer span.End()
	return trace.SpanFromContext(ctx).IsRecording()
}

func TestTheOwnSpanOfTheManualIsAChildOfTheWriter(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	r := record()
	placing, writer := r.tracer.Start(t.Context(), "place order")
	require.NoError(t, appendWithTrace(placing, client, r.Telemetry, eventstore.JSONEvent("order-placed", nil)))
	writer.End()
	stored, err := client.LastEvent(t.Context(), "order-7")
	require.NoError(t, err)

	require.True(t, handleWithOwnSpan(t.Context(), r.Telemetry, r.tracer, typed.Event[orderPlaced]{ResolvedEvent: stored}))
	require.Equal(t, writer.SpanContext().SpanID(), r.one(t, "handle order-placed").Parent.SpanID())
}

func connectWithLogger(ctx context.Context, connString string) (*eventstore.Client, error) {
	logger := slog.New(slog.NewJSONHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelInfo}))
	client, err := eventstore.Connect(ctx, connString, eventstore.WithLogger(logger))
	return client, err
}

func checkHealth(ctx context.Context, client *eventstore.Client, l *listener.Listener) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return errors.Join(client.Ping(ctx), l.Check(ctx, time.Minute))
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

func TestOnlyTheLoggerOfTheManualGetsTheLevelInfo(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.Dev())
	client, err := connectWithLogger(t.Context(), srv.GRPCURL())
	require.NoError(t, err)
	defer client.Close()
	require.True(t, client.Logger().Enabled(t.Context(), slog.LevelInfo))

	plain, err := eventstore.Connect(t.Context(), srv.GRPCURL())
	require.NoError(t, err)
	defer plain.Close()
	require.False(t, plain.Logger().Enabled(t.Context(), slog.LevelInfo))
}

func TestTheHealthCheckOfTheManualFailsForAnOldUnhandledEvent(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		client := srv.Client(t)
		l, err := listener.New(client, listener.Config{Stream: "orders"}, func(context.Context, eventstore.ResolvedEvent) error { return nil })
		require.NoError(t, err)
		_, err = client.Append(t.Context(), "orders", eventstore.Any, some(1))
		require.NoError(t, err)
		require.NoError(t, checkHealth(t.Context(), client, l))

		time.Sleep(2 * time.Minute) // virtual
		require.ErrorContains(t, checkHealth(t.Context(), client, l), "0@orders")
	})
}
