// Package eventstoreotel connects package eventstore to OpenTelemetry. It records a span and metrics for each call of a
// client, carries the trace context in the metadata of events, and starts spans for the handlers of events.
//
//	telemetry := eventstoreotel.New()
//	client, err := eventstore.Connect(ctx, target, eventstore.WithHooks(telemetry))
//
// The page docs/how-to/observability.md of the repository lists the spans, metrics and attributes.
package eventstoreotel
