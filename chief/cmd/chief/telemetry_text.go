package main

import (
	"context"
	"slices"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/trace"
)

// validTextExporter replaces the bytes in spans that are not UTF-8. OTLP would drop the whole batch for one of them.
// It wraps the exporter because otelgrpc copies the error messages of handlers into spans as they are.
type validTextExporter struct{ trace.SpanExporter }

// ExportSpans implements trace.SpanExporter.
func (e validTextExporter) ExportSpans(ctx context.Context, spans []trace.ReadOnlySpan) error {
	valid := make([]trace.ReadOnlySpan, len(spans))
	for i, span := range spans {
		valid[i] = validTextSpan{span}
	}
	return e.SpanExporter.ExportSpans(ctx, valid)
}

type validTextSpan struct{ trace.ReadOnlySpan }

// Name implements trace.ReadOnlySpan.
func (s validTextSpan) Name() string { return validText(s.ReadOnlySpan.Name()) }

// Status implements trace.ReadOnlySpan.
func (s validTextSpan) Status() trace.Status {
	status := s.ReadOnlySpan.Status()
	status.Description = validText(status.Description)
	return status
}

// Attributes implements trace.ReadOnlySpan.
func (s validTextSpan) Attributes() []attribute.KeyValue {
	return validAttributes(s.ReadOnlySpan.Attributes())
}

// Events implements trace.ReadOnlySpan.
func (s validTextSpan) Events() []trace.Event {
	events := slices.Clone(s.ReadOnlySpan.Events())
	for i := range events {
		events[i].Attributes = validAttributes(events[i].Attributes)
	}
	return events
}

// validAttributes returns a copy of attrs in which each string value is valid.
func validAttributes(attrs []attribute.KeyValue) []attribute.KeyValue {
	valid := slices.Clone(attrs)
	for i, a := range valid {
		if a.Value.Type() == attribute.STRING {
			valid[i] = a.Key.String(validText(a.Value.AsString()))
		}
	}
	return valid
}

func validText(text string) string { return strings.ToValidUTF8(text, "?") }
