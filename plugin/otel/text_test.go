package eventstoreotel_test

import (
	"context"
	"slices"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// halfLetterError is an error whose text and type end in the middle of a letter.
type halfLetterError struct{}

func (halfLetterError) Error() string     { return "Empf\xc3" }
func (halfLetterError) ErrorType() string { return "mail\xc3" }

// plainError is a valid error of a named type.
type plainError struct{}

func (plainError) Error() string { return "plain" }

func TestTextThatIsNotUTF8DoesNotEnterSpans(t *testing.T) {
	r := record()
	e := eventstore.ResolvedEvent{Event: &eventstore.Event{Stream: "order-\xe4", Type: "placed\xe4"}}
	failWith := func(err error) error {
		return r.Handler(func(context.Context, eventstore.ResolvedEvent) error { return err })(t.Context(), e)
	}

	require.Equal(t, halfLetterError{}, failWith(halfLetterError{}))
	require.Equal(t, plainError{}, failWith(plainError{}))
	require.Panics(t, func() {
		_ = r.Handler(func(context.Context, eventstore.ResolvedEvent) error { panic("\xe4") })(t.Context(), e)
	})
	ctx := r.TraceCallStart(t.Context(), eventstore.CallStartInfo{Stream: "order-\xe4"})
	r.TraceCallEnd(ctx, eventstore.CallEndInfo{Addr: "n\xe4:1113", Err: halfLetterError{}})

	spans := r.spans.GetSpans()
	require.Len(t, spans, 4)
	for _, span := range spans {
		texts := []string{span.Name, span.Status.Description}
		attrs := slices.Clone(span.Attributes)
		for _, event := range span.Events {
			attrs = append(attrs, event.Attributes...)
		}
		for _, a := range attrs {
			texts = append(texts, a.Value.AsString())
		}
		for _, text := range texts {
			require.True(t, utf8.ValidString(text), "%q", text)
		}
	}

	// The event of a replaced text has the same form as the SDK's own.
	const path = "github.com/goeventstore/eventstore/plugin/otel_test."
	replaced, plain := spans[0].Events[0], spans[1].Events[0]
	require.Equal(t, plain.Name, replaced.Name)
	require.Equal(t, map[string]string{"exception.type": path + "plainError", "exception.message": "plain"}, textOf(plain.Attributes))
	require.Equal(t, map[string]string{"exception.type": path + "halfLetterError", "exception.message": "Empf?"}, textOf(replaced.Attributes))
}

func TestTextThatIsNotUTF8DoesNotEnterMetrics(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		r := record()
		c := srv.Client(t)
		l, err := listener.New(c, listener.Config{Name: "sums", Stream: "orders"}, func(context.Context, eventstore.ResolvedEvent) error { return nil })
		require.NoError(t, err)

		attrs := []attribute.KeyValue{attribute.String("z\xe4", "\xe4"), attribute.StringSlice("a", []string{"\xe4"})}
		given := slices.Clone(attrs)
		_, err = r.Observe(c, attrs...)
		require.NoError(t, err)
		_, err = r.ObserveListener(l, attrs...)
		require.NoError(t, err)
		r.OnDial(eventstore.DialInfo{Addr: "node:1113", Err: halfLetterError{}})

		require.Equal(t, given, attrs, "the caller's slice is neither changed nor sorted")
		metrics := r.metrics(t)
		require.NotEmpty(t, metrics)
		for name := range metrics {
			require.True(t, utf8.ValidString(name), "%q", name)
		}
	})
}
