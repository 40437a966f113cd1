package main

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc/filters"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlpmetric/otlpmetricgrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/trace"
	oteltrace "go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pemfile"
	eventstoreotel "github.com/goeventstore/eventstore/plugin/otel"
)

// telemetry holds the OpenTelemetry instrumentation for gRPC, HTTP and the event store client. The zero value disables
// traces and metrics.
type telemetry struct {
	server  []grpc.ServerOption
	handler []grpc.DialOption
	client  []eventstore.Option
	tracer  oteltrace.Tracer            // creates the spans of HTTP requests; nil if telemetry is disabled
	close   func(context.Context) error // flushes and stops the exporters; nil if telemetry is disabled
}

var propagator = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})

// telemetryFlushTimeout is how long shutdown waits for the remaining spans and metrics to be sent.
const telemetryFlushTimeout = 5 * time.Second

// newTelemetry sets up the export of traces and metrics to an OpenTelemetry collector. The exporters read the standard
// OTEL_ variables, such as the collector's address, directly from the process environment.
func newTelemetry(ctx context.Context, s *settings, log *slog.Logger) (t telemetry, err error) {
	if !s.telemetry {
		return t, nil
	}

	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		log.LogAttrs(ctx, slog.LevelWarn, "telemetry was not sent", slog.Any("err", err))
	}))

	var spanOptions []otlptracegrpc.Option
	if security := collectorTLS("TRACES", log); security != nil {
		spanOptions = append(spanOptions, otlptracegrpc.WithTLSCredentials(security))
	}
	var metricOptions []otlpmetricgrpc.Option
	if security := collectorTLS("METRICS", log); security != nil {
		metricOptions = append(metricOptions, otlpmetricgrpc.WithTLSCredentials(security))
	}

	spanExporter, err := otlptracegrpc.New(ctx, spanOptions...)
	if err != nil {
		return t, err
	}
	metricExporter, err := otlpmetricgrpc.New(ctx, metricOptions...)
	if err != nil {
		return t, errors.Join(err, spanExporter.Shutdown(ctx))
	}

	traces := trace.NewTracerProvider(trace.WithBatcher(validTextExporter{spanExporter}))
	metrics := metric.NewMeterProvider(metric.WithReader(metric.NewPeriodicReader(metricExporter)))
	t.tracer = traces.Tracer("github.com/goeventstore/eventstore/chief/cmd/chief")

	options := []otelgrpc.Option{
		otelgrpc.WithTracerProvider(traces), otelgrpc.WithMeterProvider(metrics), otelgrpc.WithPropagators(propagator),
		otelgrpc.WithFilter(filters.Not(filters.HealthCheck())),
	}
	t.server = []grpc.ServerOption{grpc.StatsHandler(otelgrpc.NewServerHandler(options...))}
	t.handler = []grpc.DialOption{grpc.WithStatsHandler(otelgrpc.NewClientHandler(options...))}
	t.client = []eventstore.Option{eventstore.WithHooks(eventstoreotel.New(
		eventstoreotel.WithTracerProvider(traces), eventstoreotel.WithMeterProvider(metrics), eventstoreotel.WithPropagator(propagator),
	))}

	t.close = func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), telemetryFlushTimeout)
		defer cancel()
		return errors.Join(traces.Shutdown(ctx), metrics.Shutdown(ctx))
	}
	return t, nil
}

// collectorTLS returns the TLS credentials for exporting a signal (TRACES or METRICS), or nil if the OTEL_ variables
// name no usable certificate files. The credentials pick up renewed files, which the exporters would read only once.
func collectorTLS(signal string, log *slog.Logger) credentials.TransportCredentials {
	var ca, cert, key pemfile.File
	// The variables for a specific signal override the general ones.
	for _, prefix := range []string{"OTEL_EXPORTER_OTLP_", "OTEL_EXPORTER_OTLP_" + signal + "_"} {
		file := func(name string) pemfile.File { return pemFile(prefix+name, os.Getenv(prefix+name)) }
		if f := file("CERTIFICATE"); f.Path != "" {
			ca = f
		}
		if c, k := file("CLIENT_CERTIFICATE"), file("CLIENT_KEY"); c.Path != "" && k.Path != "" {
			cert, key = c, k
		}
	}

	files, err := pemfile.NewRenewable(func(read pemfile.ReadFunc) (*tls.Config, error) { return clientTLS(read, ca, cert, key) })
	if err != nil {
		log.Warn("cannot load the TLS files for the collector", slog.String("signal", signal), slog.Any("err", err))
		return nil // without our credentials, the exporter tries to load the TLS files itself
	}
	if ca.Path+cert.Path == "" {
		return nil
	}

	current := func() *tls.Config { return files.Current(log) }
	return renewedClient{credentials.NewTLS(current()), current}
}

// traceRequests is middleware that records a span for each HTTP API request, continuing the client's trace.
func (t *telemetry) traceRequests(next http.Handler) http.Handler {
	if t.tracer == nil {
		return next
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := "HTTP" // never use the raw path as the span name, because it contains an entity ID
		switch {
		case r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/v1/commands/"):
			name = "POST /v1/commands/{entityId}/process"
		case r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/v1/entities/"):
			name = "GET /v1/entities/{entityId}/state"
		}

		ctx := propagator.Extract(r.Context(), propagation.HeaderCarrier(r.Header))
		ctx, span := t.tracer.Start(ctx, name, oteltrace.WithSpanKind(oteltrace.SpanKindServer))
		defer span.End()
		next.ServeHTTP(tracedResponse{w, span}, r.WithContext(ctx))
	})
}

// tracedResponse is a ResponseWriter that records the HTTP status code in the request's span.
type tracedResponse struct {
	http.ResponseWriter
	span oteltrace.Span
}

// WriteHeader implements http.ResponseWriter.
func (w tracedResponse) WriteHeader(status int) {
	setStatus(w.span, status)
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap gives http.ResponseController access to the underlying ResponseWriter.
func (w tracedResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func setStatus(span oteltrace.Span, status int) {
	span.SetAttributes(attribute.Int("http.response.status_code", status))
	if status >= http.StatusInternalServerError {
		span.SetStatus(codes.Error, "")
	}
}

// traceCalls wraps an HTTP transport so that each call to a handler gets a span and carries the trace context.
func (t *telemetry) traceCalls(next http.RoundTripper) http.RoundTripper {
	if t.tracer == nil {
		return next
	}
	return tracedTransport{next, t.tracer}
}

type tracedTransport struct {
	next   http.RoundTripper
	tracer oteltrace.Tracer
}

// RoundTrip implements http.RoundTripper.
func (t tracedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, span := t.tracer.Start(r.Context(), r.Method+" "+r.URL.Path, oteltrace.WithSpanKind(oteltrace.SpanKindClient))
	defer span.End()

	r = r.Clone(ctx)
	propagator.Inject(ctx, propagation.HeaderCarrier(r.Header))

	response, err := t.next.RoundTrip(r)
	if err != nil {
		span.SetStatus(codes.Error, err.Error())
		return nil, err
	}
	setStatus(span, response.StatusCode)
	return response, nil
}

// Close flushes the remaining spans and metrics. It only logs errors, because an unreachable collector should not make
// the program fail.
func (t *telemetry) Close(ctx context.Context) {
	if t.close != nil {
		if err := t.close(ctx); err != nil {
			otel.Handle(err)
		}
	}
}
