package eventstoreotel_test

import (
	"context"
	"fmt"
	"log"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/propagation"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	eventstoreotel "github.com/goeventstore/eventstore/plugin/otel"
	"github.com/goeventstore/eventstore/server"
)

// An order is placed in one span and handled in another, both in one trace.
func Example() {
	ctx := context.Background()
	srv, err := server.Start(server.Config{}) // an embedded server, in place of a real one
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()

	// A program has an exporter for its tracing backend here, and sets the global providers and the global propagator.
	spans := tracetest.NewInMemoryExporter()
	tracers := sdktrace.NewTracerProvider(sdktrace.WithSyncer(spans))
	telemetry := eventstoreotel.New(
		eventstoreotel.WithTracerProvider(tracers),
		eventstoreotel.WithMeterProvider(sdkmetric.NewMeterProvider()),
		eventstoreotel.WithPropagator(propagation.TraceContext{}),
		eventstoreotel.WithRemoteParent(),
	)

	client, err := eventstore.Connect(ctx, srv.URL(), eventstore.WithHooks(telemetry))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	registration, err := telemetry.Observe(client, attribute.String("client", "orders"))
	if err != nil {
		log.Fatal(err)
	}
	defer registration.Unregister()

	placing, span := tracers.Tracer("shop").Start(ctx, "place order")
	placed := eventstore.JSONEvent("order-placed", map[string]int{"items": 3}).WithMetadata(map[string]string{"by": "web"})
	_, err = client.AppendOne(placing, "order-7", eventstore.NoStream, telemetry.InjectOne(placing, placed))
	if err != nil {
		log.Fatal(err)
	}
	span.End()

	var l *listener.Listener
	l, err = listener.New(client, listener.Config{Stream: "order-7"}, telemetry.Handler(func(context.Context, eventstore.ResolvedEvent) error {
		l.Stop()
		return nil
	}))
	if err != nil {
		log.Fatal(err)
	}
	if err := l.Run(ctx); err != nil {
		log.Fatal(err)
	}

	for _, s := range spans.GetSpans() {
		if s.SpanContext.TraceID() == span.SpanContext().TraceID() {
			fmt.Println(s.Name)
		}
	}
	// Output:
	// WriteEvents
	// place order
	// process order-placed
}

func ExampleNew() {
	ctx := context.Background()
	const connString = "kurrentdb://admin:changeit@db.example:2113"

	otel.SetTextMapPropagator(propagation.TraceContext{})
	telemetry := eventstoreotel.New()
	client, err := eventstore.Connect(ctx, connString, eventstore.WithHooks(telemetry))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
}

func ExampleTelemetry_Observe() {
	var client *eventstore.Client
	telemetry := eventstoreotel.New()

	registration, err := telemetry.Observe(client, attribute.String("client", "orders"))
	if err != nil {
		log.Fatal(err)
	}
	defer registration.Unregister()
}

func ExampleTelemetry_ObserveListener() {
	var l *listener.Listener
	telemetry := eventstoreotel.New()

	registration, err := telemetry.ObserveListener(l)
	if err != nil {
		log.Fatal(err)
	}
	defer registration.Unregister()
}

func ExampleTelemetry_Handler() {
	var client *eventstore.Client
	telemetry := eventstoreotel.New()
	handle := func(context.Context, eventstore.ResolvedEvent) error { return nil }

	cfg := listener.Config{Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}
	l, err := listener.New(client, cfg, telemetry.Handler(handle))
	if err != nil {
		log.Fatal(err)
	}
	_ = l.Run(context.Background())
}

func ExampleTelemetry_MessageHandler() {
	ctx := context.Background()
	var client *eventstore.Client
	telemetry := eventstoreotel.New()
	handle := func(context.Context, *persistent.Message) error { return nil }

	sub, err := persistent.Join(ctx, client, persistent.Config{Stream: "$ce-order", Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	err = sub.Run(ctx, 4, telemetry.MessageHandler(handle))
	if err != nil {
		log.Fatal(err)
	}
}

func ExampleTelemetry_Extract() {
	ctx := context.Background()
	var client *eventstore.Client
	telemetry := eventstoreotel.New()
	tracer := otel.Tracer("shop")

	for e, err := range client.ReadStream(ctx, "order-7", eventstore.Start) {
		if err != nil {
			log.Fatal(err)
		}
		_, span := tracer.Start(telemetry.Extract(ctx, e), "export order")
		span.End()
	}
}

func ExampleTelemetry_Inject() {
	ctx := context.Background()
	var client *eventstore.Client
	telemetry := eventstoreotel.New()
	event := eventstore.JSONEvent("order-placed", nil)
	events := []eventstore.EventData{event, eventstore.JSONEvent("order-paid", nil)}

	_, err := client.AppendOne(ctx, "order-7", eventstore.Any, telemetry.InjectOne(ctx, event))
	if err != nil {
		log.Fatal(err)
	}
	_, err = client.Append(ctx, "order-7", eventstore.Any, telemetry.Inject(ctx, events))
	if err != nil {
		log.Fatal(err)
	}
}
