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

// unavailableUnlessFromHandler turns a transport failure into UNAVAILABLE, so that the event is retried. gRPC reports a
// proxy's error page or a broken reply as UNKNOWN or INTERNAL, just like an exception in the remote handler. We blame
// the handler only if a gRPC server has replied, and the message is not one of gRPC's own.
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
