package readside

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/listener"
)

// Handler handles one event. If it returns an error, Side.OnFailure decides whether the event is retried. A panic or
// runtime.Goexit counts as an error. A Handler must be idempotent, because events can be redelivered, and must not
// modify the request.
type Handler func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error

// errNotSuccessful means that a remote handler rejected an event without giving a reason.
var errNotSuccessful = errors.New("the read handler returned successful=false")

// RemoteHandler returns a [Handler] that calls an application's ReadSideHandlerService over conn. Each call has the
// headers x-cos-event-tag, with the shard number, and x-cos-entity-id, in which "?" replaces any character that a
// header cannot contain. The exact ID is in the request.
func RemoteHandler(conn grpc.ClientConnInterface) Handler {
	return func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
		var response chiefpb.HandleReadSideResponse
		var header, trailer metadata.MD // both stay empty unless a gRPC server replies
		err := conn.Invoke(ctx, "/chief_of_state.v1.ReadSideHandlerService/HandleReadSide", r, &response, grpc.Header(&header), grpc.Trailer(&trailer))
		if err != nil {
			return unavailableUnlessFromHandler(err, len(header)+len(trailer) > 0)
		}

		if !response.GetSuccessful() {
			return errNotSuccessful
		}
		return nil
	}
}

// WithBreaker wraps h in a circuit breaker, which stops calling it for a while after repeated failures. While the
// breaker is open, events wait: none is skipped and no shard stops, regardless of Side.OnFailure.
func WithBreaker(h Handler, cfg chief.BreakerConfig) Handler {
	breaker := chief.NewBreaker(cfg)
	return func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
		err := breaker.Do(ctx, func(ctx context.Context) error { return h(ctx, r) })
		if errors.Is(err, chief.ErrBreakerOpen) {
			return fmt.Errorf("%w: %w", listener.ErrStoreUnavailable, err)
		}
		return err
	}
}
