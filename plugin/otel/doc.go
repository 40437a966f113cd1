// Package eventstoreotel instruments package eventstore with OpenTelemetry. It records a span and metrics for each
// client call, propagates the trace context in event metadata, and starts spans for event handlers.
//
// Create a [Telemetry] and install it as a hook:
//
//	otel.SetTextMapPropagator(propagation.TraceContext{})
//	telemetry := eventstoreotel.New()
//	client, err := eventstore.Connect(ctx, connString, eventstore.WithHooks(telemetry))
//
// To follow a trace from the writer of an event to its consumers, call [Telemetry.Inject] when you append, and wrap
// your handlers with [Telemetry.Handler] or [Telemetry.MessageHandler]. [Telemetry.Observe] and
// [Telemetry.ObserveListener] export the statistics of a client and a listener.
//
// The spans, metrics and attributes are listed in docs/how-to/observability.md in the repository.
package eventstoreotel
