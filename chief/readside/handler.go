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

// Handler handles one event. After an error it gets the same event again, as Side.OnFailure says. It must accept an event
// that it has handled before. It must not change the request. A panic and runtime.Goexit count as errors.
type Handler func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error

// errNotSuccessful is the failure of a read handler that does not say more.
var errNotSuccessful = errors.New("the read handler has replied successful=false")

// RemoteHandler returns a Handler that calls the ReadSideHandlerService of an application. The calls have the headers
// x-cos-entity-id and x-cos-event-tag, which is the number of the shard. x-cos-entity-id has "?" for each character that a header
// cannot have. The request has the real id.
func RemoteHandler(conn grpc.ClientConnInterface) Handler {
	return func(ctx context.Context, r *chiefpb.HandleReadSideRequest) error {
		var response chiefpb.HandleReadSideResponse
		var header, trailer metadata.MD // both stay empty unless a gRPC server replies
		err := conn.Invoke(ctx, "/chief_of_state.v1.ReadSideHandlerService/HandleReadSide", r, &response, grpc.Header(&header), grpc.Trailer(&trailer))
		if err != nil {
			return unlessFromHandler(err, len(header)+len(trailer) > 0)
		}
		if !response.GetSuccessful() {
			return errNotSuccessful
		}
		return nil
	}
}

// WithBreaker returns a Handler that does not call h for some time after several failures. Meanwhile the events wait: they are
// not skipped, and no shard stops, whatever Side.OnFailure says.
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
