package eventstoreotel_test

import (
	"bytes"
	"context"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/goeventstore/eventstore"
	eventstoreotel "github.com/goeventstore/eventstore/plugin/otel"
)

const (
	traceID = "0102030405060708090a0b0c0d0e0f10"
	spanID  = "1112131415161718"
	ours    = `"$spanId":"` + spanID + `","$traceId":"` + traceID + `","traceparent":"00-` + traceID + `-` + spanID + `-01"`
)

func spanContext(t *testing.T) trace.SpanContext {
	t.Helper()
	id, err := trace.TraceIDFromHex(traceID)
	require.NoError(t, err)
	span, err := trace.SpanIDFromHex(spanID)
	require.NoError(t, err)
	return trace.NewSpanContext(trace.SpanContextConfig{TraceID: id, SpanID: span, TraceFlags: trace.FlagsSampled})
}

func TestInjectKeepsMetadata(t *testing.T) {
	telemetry := eventstoreotel.New(eventstoreotel.WithPropagator(propagation.TraceContext{}))
	ctx := trace.ContextWithSpanContext(t.Context(), spanContext(t))
	for _, c := range []struct{ name, metadata, want string }{
		{"none", "", "{" + ours + "}"},
		{"an empty object", " { } ", " {" + ours + " } "},
		{"keys in their order", `{"b": 1.0, "a" : {"x":[1,2]}}`, `{"b": 1.0, "a" : {"x":[1,2]},` + ours + "}"},
		{"over lines", "{\n  \"b\": 1,\n  \"a\": 2\n}\n", "{\n  \"b\": 1,\n  \"a\": 2," + ours + "\n}\n"},
		{"the same key twice", `{"a":1,"a":2}`, `{"a":1,"a":2,` + ours + "}"},
		{"large numbers and escapes", `{"n":12345678901234567890,"s":"\u00e9<"}`, `{"n":12345678901234567890,"s":"\u00e9<",` + ours + "}"},
		{
			"an older trace context", `{"traceparent":"old", "$correlationId":"c","tracestate":"old","$traceId":"old"}`,
			`{ "$correlationId":"c",` + ours + "}",
		},
		{"the same key of a trace context twice", `{"traceparent":"1","a":1,"traceparent":"2"}`, `{"a":1,` + ours + "}"},
		{"an escaped key of a trace context", `{"\u0024traceId":"old","a":1}`, `{"a":1,` + ours + "}"},
		{"the keys of a trace context further inside", `{"a":{"traceparent":"1"}}`, `{"a":{"traceparent":"1"},` + ours + "}"},
		{"bytes that are not UTF-8 in strings", "{\"a\xff\":\"\xfe\"}", "{\"a\xff\":\"\xfe\"," + ours + "}"},
		{"bytes that are not UTF-8 elsewhere", "{\"a\":1\xff}", "{\"a\":1\xff}"},
		{"a byte-order mark", "\ufeff{\"a\":1}", "\ufeff{\"a\":1}"},
		{"white space", " \n", " \n"},
		{"null", `null`, `null`},
		{"an array", `[1]`, `[1]`},
		{"text", `text`, `text`},
		{"an object that is not complete", `{"a":1`, `{"a":1`},
		{"more after an object", `{"a":1} {`, `{"a":1} {`},
	} {
		t.Run(c.name, func(t *testing.T) {
			events := []eventstore.EventData{{Type: "happened", Metadata: []byte(c.metadata)}}
			got := telemetry.Inject(ctx, events)
			require.Equal(t, c.want, string(got[0].Metadata))
			require.Equal(t, c.metadata, string(events[0].Metadata), "the caller's event was changed")
			require.Equal(t, "happened", got[0].Type)
		})
	}
}

// The event was read from a program with a propagator, and is written by one without.
func TestInjectWithoutAPropagatorReplacesAnOlderTraceContext(t *testing.T) {
	telemetry := eventstoreotel.New(eventstoreotel.WithPropagator(propagation.NewCompositeTextMapPropagator()))
	ctx := trace.ContextWithSpanContext(t.Context(), spanContext(t))
	copied := []eventstore.EventData{{Metadata: []byte(`{"traceparent":"old","a":1,"tracestate":"old"}`)}}
	require.JSONEq(t, `{"a":1,"$traceId":"`+traceID+`","$spanId":"`+spanID+`"}`, string(telemetry.Inject(ctx, copied)[0].Metadata))
}

func TestInjectOne(t *testing.T) {
	ctx := trace.ContextWithSpanContext(t.Context(), spanContext(t))
	event := eventstore.JSONEvent("happened", nil).WithMetadata(map[string]string{"$correlationId": "c"})
	got := record().InjectOne(ctx, event)
	require.JSONEq(t, `{"$correlationId":"c",`+ours+"}", string(got.Metadata))
	require.Equal(t, event.ID, got.ID)
}

func TestInjectWithoutATraceContext(t *testing.T) {
	events := some(1)
	require.Equal(t, events, record().Inject(t.Context(), events))
}

func read(metadata string) eventstore.ResolvedEvent {
	return eventstore.ResolvedEvent{Event: &eventstore.Event{Type: "happened", Metadata: []byte(metadata)}}
}

func TestExtract(t *testing.T) {
	r := record()
	bag, err := baggage.Parse("tenant=blue")
	require.NoError(t, err)
	writing := baggage.ContextWithBaggage(trace.ContextWithSpanContext(t.Context(), spanContext(t)), bag)
	injected := r.Inject(writing, some(1))

	ctx := r.Extract(t.Context(), read(string(injected[0].Metadata)))
	require.Equal(t, spanContext(t).WithRemote(true), trace.SpanContextFromContext(ctx))
	require.Equal(t, "blue", baggage.FromContext(ctx).Member("tenant").Value())
}

func TestTheStoredFormOfATraceContext(t *testing.T) {
	const stored = "{" + ours + "}"
	r := record()

	written := r.Inject(trace.ContextWithSpanContext(t.Context(), spanContext(t)), some(1))
	require.JSONEq(t, stored, string(written[0].Metadata))

	ctx := r.Extract(t.Context(), read(stored))
	require.Equal(t, spanContext(t).WithRemote(true), trace.SpanContextFromContext(ctx))
}

func TestExtractReadsWhatTheOfficialClientsWrite(t *testing.T) {
	metadata := `{"$correlationId":"c","$traceId":"` + traceID + `","$spanId":"` + spanID + `"}`
	ctx := record().Extract(t.Context(), read(metadata))
	require.Equal(t, spanContext(t).WithRemote(true), trace.SpanContextFromContext(ctx))
}

func TestExtractWithoutATraceContextKeepsTheSpan(t *testing.T) {
	r := record()
	ctx := trace.ContextWithSpanContext(context.Background(), spanContext(t))
	for name, e := range map[string]eventstore.ResolvedEvent{
		"no event":         {},
		"no metadata":      read(""),
		"not JSON":         read("text"),
		"no string":        read(`{"traceparent":7,"$traceId":null,"$spanId":{}}`),
		"ids that are bad": read(`{"traceparent":"00-1-2-3","$traceId":"` + traceID + `","$spanId":"1"}`),
	} {
		t.Run(name, func(t *testing.T) {
			require.Equal(t, spanContext(t), trace.SpanContextFromContext(r.Extract(ctx, e)))
		})
	}
}

// FuzzMetadata checks that Extract reads what Inject writes, that JSON stays JSON, and that the other bytes do not
// change.
func FuzzMetadata(f *testing.F) {
	for _, metadata := range []string{"", "{}", `{"a":1}`, `{"traceparent":"old", "b" : [{}] } `, `[`, `"text"`, `{"a":1}}`, " ", "\ufeff{}", "{\"\xff\":0}"} {
		f.Add([]byte(metadata))
	}
	f.Fuzz(func(t *testing.T, metadata []byte) {
		r := record()
		ctx := trace.ContextWithSpanContext(t.Context(), spanContext(t))
		got := r.Inject(ctx, []eventstore.EventData{{Metadata: metadata}})[0].Metadata
		var object map[string]json.RawMessage
		if len(metadata) > 0 && (json.Unmarshal(metadata, &object) != nil || object == nil) {
			require.Equal(t, metadata, got)
			return
		}
		found := trace.SpanContextFromContext(r.Extract(t.Context(), read(string(got))))
		require.Equal(t, spanContext(t).WithRemote(true), found, "%q became %q", metadata, got)
		require.True(t, json.Valid(got), "%q became %q", metadata, got)
		for _, key := range []string{"traceparent", "tracestate", "$traceId", "$spanId"} {
			if _, replaced := object[key]; replaced {
				return
			}
		}
		if len(object) > 0 {
			got = bytes.Replace(got, []byte(","+ours), nil, 1)
		}
		got = bytes.Replace(got, []byte(ours), nil, 1)
		if len(metadata) == 0 {
			metadata = []byte("{}")
		}
		require.Equal(t, string(metadata), string(got))
	})
}

func TestIDsOfThePythonClient(t *testing.T) {
	extract := func(metadata string) trace.SpanContext {
		e := eventstore.ResolvedEvent{Event: &eventstore.Event{Metadata: []byte(metadata)}}
		return trace.SpanContextFromContext(record().Extract(t.Context(), e))
	}
	got := extract(`{"$spanId": "0xf067aa0ba902b7", "$traceId": "0xbf92f3577b34da6a3ce929d0e0e4736"}`)
	require.Equal(t, "0bf92f3577b34da6a3ce929d0e0e4736", got.TraceID().String())
	require.Equal(t, "00f067aa0ba902b7", got.SpanID().String())
	require.False(t, extract(`{"$spanId": "0x", "$traceId": "0x1"}`).IsValid())
	require.False(t, extract(`{"$spanId": "0x100f067aa0ba902b7", "$traceId": "0x1"}`).IsValid())
}
