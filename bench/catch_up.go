package main

import (
	"fmt"
	"strings"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/bench/contend"
	eventstoreotel "github.com/goeventstore/eventstore/plugin/otel"
	"github.com/goeventstore/eventstore/subscription"
)

// catchUpCase is the name for all of catchUpCases.
const catchUpCase = "catchup"

// logEvents is how many events the server has in these cases.
const logEvents = 100_000

// catchUpCases subscribe over gRPC from the start, and leave after the last event. A service that starts does so on a
// new connection, and one that rebuilds a read model on a used one.
var catchUpCases = func() (cases []benchCase) {
	for _, source := range []benchCase{
		{"stream", contend.Task{Events: logEvents}},
		{"all", contend.Task{Events: logEvents, All: true}},
		{"filter", contend.Task{Events: logEvents, All: true, Filtered: true}},
		{"sparse", contend.Task{Events: logEvents / 100, All: true, Filtered: true, Others: 99}},
	} {
		for _, roundTrip := range []time.Duration{0, 2 * time.Millisecond, 20 * time.Millisecond, 100 * time.Millisecond} {
			name := fmt.Sprintf("%s/%s/%dms", catchUpCase, source.name, roundTrip.Milliseconds())
			onUsed := source.task
			onUsed.GRPC = true
			onUsed.Read = true
			onUsed.CatchUp = true
			onUsed.Size = 256
			onUsed.RoundTrip = roundTrip
			onNew := onUsed
			onNew.NewConnection = true
			cases = append(cases, benchCase{name + "/new", onNew}, benchCase{name + "/used", onUsed})
		}
	}
	return cases
}()

// catchUpGroup returns the cases for "catchup", or for a longer prefix such as "catchup/stream" or "catchup/all/2ms".
func catchUpGroup(name string) (group []benchCase) {
	for _, c := range catchUpCases {
		if strings.HasPrefix(c.name, name+"/") {
			group = append(group, c)
		}
	}
	return group
}

// withTelemetry records every span and all metrics with the SDK of OpenTelemetry, and exports nothing.
func withTelemetry() eventstore.Option {
	return eventstore.WithHooks(eventstoreotel.New(
		eventstoreotel.WithTracerProvider(sdktrace.NewTracerProvider(sdktrace.WithBatcher(tracetest.NewNoopExporter()))),
		eventstoreotel.WithMeterProvider(sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader()))),
	))
}

func (l *libraryLoad) catchUp() error {
	cfg := subscription.Config{Stream: l.Stream}
	if l.All {
		cfg.Stream = eventstore.AllStreams
		cfg.From = eventstore.AfterPosition(eventstore.Position{Commit: l.After, Prepare: l.After})
	}
	if l.Filtered {
		cfg.Where = eventstore.StreamPrefix(l.Stream)
	}
	sub, err := subscription.Open(l.ctx, l.client, cfg)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	for n := int64(0); n < int64(l.Events); {
		switch e, err := sub.Recv(l.ctx); {
		case err != nil:
			return err
		case e.Event.Stream != l.Stream: // $all also has events of the server
		case !contend.Check(n, e.Event.Number, e.Event.Data, l.Size):
			return fmt.Errorf("event %d is %+v", n, e.Event)
		default:
			n++
		}
	}
	return nil
}
