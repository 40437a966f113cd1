package eventstoreotel_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
	metricnoop "go.opentelemetry.io/otel/metric/noop"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	tracenoop "go.opentelemetry.io/otel/trace/noop"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	eventstoreotel "github.com/goeventstore/eventstore/plugin/otel"
	"github.com/goeventstore/eventstore/server"
)

// hooks are the hooks of a client to compare, with the trace context in events or without it.
var hooks = []struct {
	name   string
	hook   *eventstoreotel.Telemetry // nil: none
	inject bool
}{
	{name: "NoPlugin"},
	{name: "NoopProviders", hook: eventstoreotel.New(eventstoreotel.WithTracerProvider(tracenoop.NewTracerProvider()), eventstoreotel.WithMeterProvider(metricnoop.NewMeterProvider()))},
	{name: "SDK", hook: sdk()},
	{name: "SDKInject", hook: sdk(), inject: true},
}

// sdk records spans and metrics and exports none.
func sdk() *eventstoreotel.Telemetry {
	return eventstoreotel.New(eventstoreotel.WithTracerProvider(sdktrace.NewTracerProvider()),
		eventstoreotel.WithMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader()))))
}

// BenchmarkAppend measures an append of one event of 256 bytes, the embedded server in the same process included.
func BenchmarkAppend(b *testing.B) {
	for _, h := range hooks {
		b.Run(h.name, func(b *testing.B) {
			network := memnet.New()
			srv, err := server.Start(server.Config{Listen: network.Listen})
			require.NoError(b, err)
			defer func() { require.NoError(b, srv.Close()) }()
			opts := []eventstore.Option{eventstore.WithDialer(network.Dial)}
			if h.hook != nil {
				opts = append(opts, eventstore.WithHooks(h.hook))
			}
			c, err := eventstore.Connect(b.Context(), srv.URL(), opts...)
			require.NoError(b, err)
			defer func() { require.NoError(b, c.Close()) }()
			ctx, span := sdktrace.NewTracerProvider().Tracer("application").Start(b.Context(), "request")
			defer span.End()
			events := []eventstore.EventData{{Type: "happened", Data: bytes.Repeat([]byte("x"), 256)}}
			b.ReportAllocs()
			for b.Loop() {
				written := events
				if h.inject {
					written = h.hook.Inject(ctx, events)
				}
				if _, err := c.Append(ctx, "bench", eventstore.Any, written); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkHook measures what the plugin does for one call, without the call.
func BenchmarkHook(b *testing.B) {
	for _, h := range hooks[1:3] {
		b.Run(h.name, func(b *testing.B) {
			start := eventstore.CallStartInfo{Command: messages.WriteEvents, Stream: "bench"}
			end := eventstore.CallEndInfo{Command: messages.WriteEvents, Stream: "bench", Addr: "127.0.0.1:1113", Attempts: 1, Sent: 264, Received: 30, Took: 1000}
			b.ReportAllocs()
			for b.Loop() {
				h.hook.TraceCallEnd(h.hook.TraceCallStart(b.Context(), start), end)
			}
		})
	}
}
