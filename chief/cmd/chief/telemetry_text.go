package main

import (
	"context"
	"slices"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/trace"
)

// validTextExporter replaces invalid UTF-8 in spans before exporting them. Otherwise, OTLP would drop the whole batch
// for one bad byte. The fix is applied at export because otelgrpc copies handlers' error messages into spans unchanged.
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

// validAttributes returns a copy of attrs with invalid UTF-8 replaced in the string values.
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
