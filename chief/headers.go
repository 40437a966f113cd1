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

// headerNames checks the names, and returns each one once, in its first spelling.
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

// headerBytes returns the size of the headers of a request.
func headerBytes(received metadata.MD) (bytes int) {
	for name, values := range received {
		for _, value := range values {
			bytes += len(name) + len(value)
		}
	}
	return bytes
}

// traceHeaders are those of the W3C's Trace Context and Baggage.
var traceHeaders = []string{"traceparent", "tracestate", "baggage"}

// withTraceHeaders adds the trace headers of a request to the calls that are made with the context, unless an interceptor
// of the server has set them. OpenTelemetry replaces them when it records a call. A header that cannot be sent is left out,
// because a broken trace is no reason to refuse a command.
func withTraceHeaders(ctx context.Context, received metadata.MD) context.Context {
	sent, _ := metadata.FromOutgoingContext(ctx)
	var pairs []string
	for _, name := range traceHeaders {
		for _, value := range received[name] {
			if len(sent[name]) == 0 && isPrintable(value) {
				pairs = append(pairs, name, value)
			}
		}
	}
	return metadata.AppendToOutgoingContext(ctx, pairs...)
}

// propagatedHeaders returns the names and values of the headers that the writer gets only with the command.
func (s *Service) propagatedHeaders(received metadata.MD) (pairs []string, err error) {
	for _, name := range s.cfg.PropagatedHeaders {
		if hasName(traceHeaders, name) {
			continue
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

// persistedHeaders returns the headers that are stored with the events of a request.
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
