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

// isRejection reports whether err means that the handler received the event and rejected it. The failure policy applies
// only to such errors.
func isRejection(err error) bool {
	switch {
	case err == nil, errors.As(err, new(notRejectedError)):
		return false
	case errors.As(err, new(*eventstore.PanicError)):
		return true
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled), errors.Is(err, listener.ErrStoreUnavailable):
		return false
	}

	switch statusOf(err).Code() {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.ResourceExhausted,
		codes.Unimplemented, codes.Unauthenticated, codes.PermissionDenied:
		return false // these codes can come from gRPC itself or a proxy, without the handler seeing the event
	default:
		return true
	}
}

// statusOf returns the gRPC status of a handler's error, or nil if there is none.
func statusOf(err error) *status.Status {
	// The error may wrap a nil pointer, and status.FromError would call a method on that pointer.
	if _, ok := nilerror.As[interface{ GRPCStatus() *status.Status }](err); !ok {
		return nil
	}
	s, isStatus := status.FromError(err)
	if !isStatus {
		return nil
	}
	return s
}

// notRejectedError marks a failure, such as a timeout, that must be retried because the handler did not reject the
// event.
type notRejectedError struct{ err error }

func (e notRejectedError) Error() string { return e.err.Error() }

func (e notRejectedError) Unwrap() error { return e.err }

// grpcErrorPrefixes lists the prefixes of the errors that grpc-go itself creates when a reply is truncated or
// undecodable.
var grpcErrorPrefixes = []string{
	"grpc: ", "transport: ", "stream terminated by RST_STREAM", "server closed the stream", "cardinality violation", "unexpected EOF",
}

// unavailableUnlessFromHandler changes the code of a gRPC error to UNAVAILABLE if the error did not come from the
// handler, so that the event is retried. UNKNOWN and INTERNAL usually mean an exception in the handler, but gRPC also
// uses them for a proxy's error page and for a broken reply.
func unavailableUnlessFromHandler(err error, hasReplied bool) error {
	s := status.Convert(err)
	if s.Code() != codes.Unknown && s.Code() != codes.Internal {
		return err
	}

	for _, text := range grpcErrorPrefixes {
		hasReplied = hasReplied && !strings.HasPrefix(s.Message(), text)
	}
	if hasReplied {
		return err
	}
	return status.Error(codes.Unavailable, s.Message())
}
