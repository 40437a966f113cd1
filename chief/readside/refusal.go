package readside

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/nilerror"
	"github.com/goeventstore/eventstore/listener"
)

// isRefusal reports whether an error says that the handler has got the event and has refused it. Only then does the
// Policy apply.
func isRefusal(err error) bool {
	switch {
	case err == nil, errors.As(err, new(noRefusalError)):
		return false
	case errors.As(err, new(*eventstore.PanicError)):
		return true
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled), errors.Is(err, listener.ErrStoreUnavailable):
		return false
	}
	switch statusOf(err).Code() {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.ResourceExhausted,
		codes.Unimplemented, codes.Unauthenticated, codes.PermissionDenied:
		return false // gRPC itself and proxies reply with these codes
	default:
		return true
	}
}

// statusOf returns the gRPC status of a handler's error, or nil. Unlike status.FromError, it does not call a wrapped
// nil pointer.
func statusOf(err error) *status.Status {
	if _, ok := nilerror.As[interface{ GRPCStatus() *status.Status }](err); !ok {
		return nil
	}
	s, isStatus := status.FromError(err)
	if !isStatus {
		return nil
	}
	return s
}

// noRefusalError is a failure that is not a reply of the handler.
type noRefusalError struct{ err error }

func (e noRefusalError) Error() string { return e.err.Error() }

func (e noRefusalError) Unwrap() error { return e.err }

// grpcTexts are the beginnings of the errors that grpc-go makes when a reply breaks off or cannot be decoded.
var grpcTexts = []string{
	"grpc: ", "transport: ", "stream terminated by RST_STREAM", "server closed the stream", "cardinality violation", "unexpected EOF",
}

// unlessFromHandler gives the error of a gRPC call the code UNAVAILABLE if no handler has sent it. UNKNOWN and INTERNAL
// are the codes of an exception in a handler, but gRPC also has them for the error page of a proxy and for a broken
// reply.
func unlessFromHandler(err error, hasReplied bool) error {
	s := status.Convert(err)
	if s.Code() != codes.Unknown && s.Code() != codes.Internal {
		return err
	}
	for _, text := range grpcTexts {
		hasReplied = hasReplied && !strings.HasPrefix(s.Message(), text)
	}
	if hasReplied {
		return err
	}
	return status.Error(codes.Unavailable, s.Message())
}
