package main

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

func TestTextThatIsNotUTF8DoesNotReachTheCollector(t *testing.T) {
	exported := tracetest.NewInMemoryExporter()
	traces := trace.NewTracerProvider(trace.WithSyncer(validTextExporter{exported}))

	_, span := traces.Tracer("test").Start(t.Context(), "POST /\xe4")
	span.SetAttributes(attribute.String("rpc.method", "\xe4"), attribute.Int("size", 1))
	span.RecordError(errors.New("Empf\xc3"))
	span.SetStatus(codes.Error, "Größe \xc3")
	span.End()

	got := exported.GetSpans()[0]
	require.Equal(t, "POST /?", got.Name)
	require.Equal(t, []attribute.KeyValue{attribute.String("rpc.method", "?"), attribute.Int("size", 1)}, got.Attributes)
	require.Contains(t, got.Events[0].Attributes, attribute.String("exception.message", "Empf?"))
	require.Equal(t, trace.Status{Code: codes.Error, Description: "Größe ?"}, got.Status)
}
