package chief

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// Writer holds the business rules: it turns commands into events, and events into states. [RemoteWriter] and
// [HTTPWriter] return a Writer that calls a handler written in any language.
//
// The methods are called concurrently. They may change their arguments, which are copies. They must not have side
// effects, because a command is handled again after a conflict with another process. An entity without events has the
// state google.protobuf.Empty and revision 0.
//
// If a method returns an error with a gRPC status, the client receives that status. Any other error is reported as
// INTERNAL with the error's text.
type Writer interface {
	// HandleCommand returns the events that result from a command, given the entity's state and the metadata of its
	// last event. If it returns no events, nothing is stored and the client receives the current state.
	HandleCommand(ctx context.Context, command, state *anypb.Any, meta *chiefpb.MetaData) (events []*anypb.Any, err error)
	// HandleEvent returns the state after an event, given the state before it and the event's metadata.
	HandleEvent(ctx context.Context, event, state *anypb.Any, meta *chiefpb.MetaData) (next *anypb.Any, err error)
}

// RemoteWriter returns a [Writer] that calls an application's WriteSideHandlerService over conn. gRPC limits responses
// to 4 MiB unless conn was created with [grpc.MaxCallRecvMsgSize].
func RemoteWriter(conn grpc.ClientConnInterface) Writer { return remoteWriter{conn} }

type remoteWriter struct{ conn grpc.ClientConnInterface }

const writerService = "/chief_of_state.v1.WriteSideHandlerService/"

func (w remoteWriter) HandleCommand(ctx context.Context, command, state *anypb.Any, meta *chiefpb.MetaData) ([]*anypb.Any, error) {
	request := &chiefpb.HandleCommandRequest{Command: command, PriorState: state, PriorEventMeta: meta}
	var response chiefpb.HandleCommandResponse
	if err := w.conn.Invoke(ctx, writerService+"HandleCommand", request, &response); err != nil {
		return nil, err
	}

	// A handler may reply with a single event instead of a list.
	if len(response.GetEvents()) == 0 && response.GetEvent() != nil {
		return []*anypb.Any{response.GetEvent()}, nil
	}
	return response.GetEvents(), nil
}

func (w remoteWriter) HandleEvent(ctx context.Context, event, state *anypb.Any, meta *chiefpb.MetaData) (*anypb.Any, error) {
	request := &chiefpb.HandleEventRequest{Event: event, PriorState: state, EventMeta: meta}
	var response chiefpb.HandleEventResponse
	if err := w.conn.Invoke(ctx, writerService+"HandleEvent", request, &response); err != nil {
		return nil, err
	}
	return response.GetResultingState(), nil
}
