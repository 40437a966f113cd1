package chieftyped

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// Writer is a chief.Writer for entities whose state has type S. Create one with [NewWriter].
type Writer[S proto.Message] struct {
	command func(ctx context.Context, command proto.Message, state S, meta *chiefpb.MetaData) ([]proto.Message, error)
	event   func(ctx context.Context, event proto.Message, state S, meta *chiefpb.MetaData) (S, error)
}

// NewWriter returns a chief.Writer that decodes messages and passes them to two functions. command returns the events
// that result from a command. event returns the state after an event, and may modify the state that it receives. The
// state of an entity without events is an empty message. The other requirements of chief.Writer apply to both
// functions.
//
// The generated code for each command type must be linked into the program. Other commands fail with INVALID_ARGUMENT.
func NewWriter[S proto.Message](
	command func(ctx context.Context, command proto.Message, state S, meta *chiefpb.MetaData) (events []proto.Message, err error),
	event func(ctx context.Context, event proto.Message, state S, meta *chiefpb.MetaData) (next S, err error),
) *Writer[S] {
	return &Writer[S]{command, event}
}

// HandleCommand implements chief.Writer.
func (w *Writer[S]) HandleCommand(ctx context.Context, command, state *anypb.Any, meta *chiefpb.MetaData) ([]*anypb.Any, error) {
	decoded, before, err := decode[S]("command", command, state)
	if err != nil {
		return nil, err
	}

	events, err := w.command(ctx, decoded, before, meta)
	if err != nil {
		return nil, err
	}

	packed := make([]*anypb.Any, len(events))
	for i, event := range events {
		if packed[i], err = pack(event); err != nil {
			return nil, status.Errorf(codes.Internal, "encode event %d of the command %s: %v", i, command.MessageName(), err)
		}
	}
	return packed, nil
}

// HandleEvent implements chief.Writer.
func (w *Writer[S]) HandleEvent(ctx context.Context, event, state *anypb.Any, meta *chiefpb.MetaData) (*anypb.Any, error) {
	decoded, before, err := decode[S]("event", event, state)
	if err != nil {
		return nil, err
	}

	after, err := w.event(ctx, decoded, before, meta)
	if err != nil {
		return nil, err
	}

	packed, err := pack(after)
	if err != nil {
		return nil, status.Errorf(codes.Internal, "encode the state after the event %s: %v", event.MessageName(), err)
	}
	return packed, nil
}

// decode unpacks the message m and the state sent with it. Errors refer to m as what, either "command" or "event".
func decode[S proto.Message](what string, m, state *anypb.Any) (decoded proto.Message, before S, err error) {
	if before, err = unpack[S]("state", state); err != nil {
		return nil, before, err
	}
	if decoded, err = m.UnmarshalNew(); err != nil {
		return nil, before, status.Errorf(codes.InvalidArgument, "decode the %s %s: %v", what, m.MessageName(), err)
	}
	return decoded, before, nil
}
