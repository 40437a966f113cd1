package chief

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
)

// An error from the service can carry a google.rpc.ErrorInfo with the domain ErrorDomain, whose reason tells the client
// whether the command's events may have been stored.
const (
	ErrorDomain       = "chief.goeventstore"
	ReasonNotStored   = "NOT_STORED"   // the command had no effect and is safe to retry
	ReasonMaybeStored = "MAYBE_STORED" // a retry is safe only with the same idempotency key
)

// failure returns an error of the service with an ErrorInfo.
func failure(code codes.Code, reason, text string) error {
	s, err := status.New(code, strings.ToValidUTF8(text, "\uFFFD")).WithDetails(&errdetails.ErrorInfo{Domain: ErrorDomain, Reason: reason})
	if err != nil { // only for codes.OK
		return status.Error(code, text)
	}
	return s.Err()
}

// withStatusTrailer makes a method send each error also as an encoded google.rpc.Status, as Chief of State does. gRPC does
// that only for errors with details, and some clients read nothing else. The trailer has the error that the interceptors
// return, because clients compare it with the code of the reply.
func withStatusTrailer(method grpc.MethodDesc) grpc.MethodDesc {
	handle := method.Handler
	method.Handler = func(server any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		out, err := handle(server, ctx, decode, intercept)
		if failed, ok := status.FromError(err); err != nil && ok && len(failed.Proto().GetDetails()) == 0 {
			if encoded, err := proto.Marshal(failed.Proto()); err == nil {
				_ = grpc.SetTrailer(ctx, metadata.Pairs("grpc-status-details-bin", string(encoded))) // fails if the client has gone
			}
		}
		return out, err
	}
	return method
}

// statusError returns the error that the client gets. It keeps the status of the writer.
func statusError(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}
	code, reason, text := codes.Internal, ReasonNotStored, err.Error()
	if eventstore.MaybeApplied(err) {
		// Many clients repeat a request after UNAVAILABLE, and this one could have an effect twice.
		code, reason, text = codes.Unknown, ReasonMaybeStored, "the command's events may have been stored: "+text
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		code = codes.DeadlineExceeded
	case errors.Is(err, context.Canceled):
		code = codes.Canceled
	case reason == ReasonMaybeStored:
	case eventstore.Retryable(err), errors.Is(err, eventstore.ErrClosed):
		code = codes.Unavailable
	case errors.Is(err, eventstore.ErrTooLarge):
		code = codes.ResourceExhausted
	case errors.Is(err, eventstore.ErrStreamDeleted), errors.Is(err, eventstore.ErrStreamNotFound), errors.Is(err, eventstore.ErrEventNotFound):
		code = codes.NotFound
	}
	return failure(code, reason, text)
}
