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

// failure builds a gRPC error whose details tell the client, through reason, whether its events may have been stored.
func failure(code codes.Code, reason, text string) error {
	s, err := status.New(code, strings.ToValidUTF8(text, "\uFFFD")).WithDetails(&errdetails.ErrorInfo{Domain: ErrorDomain, Reason: reason})
	if err != nil { // WithDetails fails only for codes.OK
		return status.Error(code, text)
	}
	return s.Err()
}

// withStatusTrailer wraps a method so that every error is also sent in a trailer, as an encoded google.rpc.Status.
// Chief of State does this, and some clients look nowhere else. gRPC itself adds the trailer only to errors with
// details.
func withStatusTrailer(method grpc.MethodDesc) grpc.MethodDesc {
	handle := method.Handler
	method.Handler = func(server any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		// Run the handler and its interceptors first, because they can change the error. The status that we then put in
		// the trailer must have the same code as the reply, because clients compare the two.
		out, err := handle(server, ctx, decode, intercept)
		if failed, ok := status.FromError(err); err != nil && ok && len(failed.Proto().GetDetails()) == 0 {
			if encoded, err := proto.Marshal(failed.Proto()); err == nil {
				// Ignore the error, which only means that the client has disconnected.
				_ = grpc.SetTrailer(ctx, metadata.Pairs("grpc-status-details-bin", string(encoded)))
			}
		}
		return out, err
	}
	return method
}

// statusError converts an error to the gRPC status that the client receives. An error that already has a status, such
// as a rejection by the write handler, is returned unchanged.
func statusError(err error) error {
	if _, ok := status.FromError(err); ok {
		return err
	}

	code, reason := codes.Internal, ReasonNotStored
	text := err.Error()
	if eventstore.MaybeApplied(err) {
		// Avoid UNAVAILABLE here. Many clients retry it automatically, which could apply the command twice.
		code, reason = codes.Unknown, ReasonMaybeStored
		text = "the command's events may have been stored: " + text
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
