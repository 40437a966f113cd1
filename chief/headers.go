package chief

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// headerNames validates a configured list of header names and removes duplicates. If two names differ only in case, the
// first spelling is kept.
func headerNames(names []string) ([]string, error) {
	var all []string
	for _, name := range names {
		name = strings.TrimSpace(name)
		if name == "" || !isPrintable(name) || strings.Trim(strings.ToLower(name), "abcdefghijklmnopqrstuvwxyz0123456789-_.") != "" {
			return nil, fmt.Errorf("a header name must contain only letters, digits, \"-\", \"_\" and \".\", got %q", name)
		}
		if !hasName(all, name) {
			all = append(all, name)
		}
	}
	return all, nil
}

func hasName(names []string, name string) bool {
	return slices.ContainsFunc(names, func(other string) bool { return strings.EqualFold(other, name) })
}

func isBinary(name string) bool { return strings.HasSuffix(strings.ToLower(name), "-bin") }

// isPrintable reports whether gRPC can send a string as the value of a header.
func isPrintable(text string) bool {
	return !strings.ContainsFunc(text, func(c rune) bool { return c < ' ' || c > '~' })
}

// headerBytes returns the total size of a request's header names and values.
func headerBytes(received metadata.MD) (bytes int) {
	for name, values := range received {
		for _, value := range values {
			bytes += len(name) + len(value)
		}
	}
	return bytes
}

// traceHeaders lists the distributed tracing headers that the W3C Trace Context and Baggage standards define.
var traceHeaders = []string{"traceparent", "tracestate", "baggage"}

// withTraceHeaders returns a context that copies the request's trace headers to outgoing calls, so that the caller's
// trace continues. If OpenTelemetry records such a call, it overwrites the copies with headers for its own span.
func withTraceHeaders(ctx context.Context, received metadata.MD) context.Context {
	sent, _ := metadata.FromOutgoingContext(ctx)
	var pairs []string
	for _, name := range traceHeaders {
		for _, value := range received[name] {
			// Keep a header that a server interceptor has already set. Drop a value that gRPC cannot send, because a
			// broken trace should not fail the command.
			if len(sent[name]) == 0 && isPrintable(value) {
				pairs = append(pairs, name, value)
			}
		}
	}
	return metadata.AppendToOutgoingContext(ctx, pairs...)
}

// propagatedHeaders selects the request headers to forward to the write handler's HandleCommand. It returns them as
// alternating names and values.
func (s *Service) propagatedHeaders(received metadata.MD) (pairs []string, err error) {
	for _, name := range s.cfg.PropagatedHeaders {
		if hasName(traceHeaders, name) {
			continue // trace headers are forwarded separately, with every call
		}
		for _, value := range received.Get(name) {
			if !isBinary(name) && !isPrintable(value) {
				return nil, status.Errorf(codes.InvalidArgument, "the header %s must contain only printable ASCII characters", strings.ToLower(name))
			}
			pairs = append(pairs, name, value)
		}
	}
	return pairs, nil
}

// persistedHeaders selects the request headers to store with the command's events.
func (s *Service) persistedHeaders(received metadata.MD) (headers []*chiefpb.Header, err error) {
	for _, name := range s.cfg.PersistedHeaders {
		for _, value := range received.Get(name) {
			h := &chiefpb.Header{Key: name}
			switch {
			case isBinary(name):
				h.Value = &chiefpb.Header_BytesValue{BytesValue: []byte(value)}
			case utf8.ValidString(value):
				h.Value = &chiefpb.Header_StringValue{StringValue: value}
			default:
				return nil, status.Errorf(codes.InvalidArgument, "the header %s is not UTF-8", name)
			}
			headers = append(headers, h)
		}
	}
	return headers, nil
}
