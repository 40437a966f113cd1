package chieftest

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// Fake is a [grpc.ClientConnInterface] that stands in for a connection to the service. Set the functions that your test
// needs, and pass the Fake to chieftyped.NewClient or to the constructor of a generated client:
//
//	accounts := chieftyped.NewClient[*bankpb.BankAccount](&chieftest.Fake{
//		GetState: func(context.Context, string) (proto.Message, *chiefpb.MetaData, error) {
//			return nil, nil, status.Error(codes.Unavailable, "try again later")
//		},
//	})
//
// The functions can read request headers with metadata.FromOutgoingContext. If they return nil metadata, the client
// sees revision 1. If they return an error, the client receives its code, message and details. A method whose function
// is not set fails with UNIMPLEMENTED.
type Fake struct {
	// ProcessCommand returns the state after a command. A nil state simulates a command that has no effect on a new
	// entity.
	ProcessCommand func(ctx context.Context, id string, command proto.Message) (proto.Message, *chiefpb.MetaData, error)
	// GetState returns the state of an entity. A nil state simulates an entity that does not exist.
	GetState func(ctx context.Context, id string) (proto.Message, *chiefpb.MetaData, error)
}

// Invoke implements [grpc.ClientConnInterface] by calling the function for method.
func (f *Fake) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	err := ctx.Err()
	if err == nil {
		err = f.invoke(ctx, method, args, reply)
	}

	s, ok := status.FromError(err)
	if !ok {
		s = status.FromContextError(err)
	}
	return s.Err()
}

func (f *Fake) invoke(ctx context.Context, method string, args, reply any) error {
	// Decode both kinds of request into this type. That works because both have the entity ID in the same field.
	var request chiefpb.ProcessCommandRequest
	if err := convert(args, &request); err != nil {
		return err
	}

	var state proto.Message
	var meta *chiefpb.MetaData
	var err error
	switch {
	case method == "/chief_of_state.v1.ChiefOfStateService/ProcessCommand" && f.ProcessCommand != nil:
		var command proto.Message
		if command, err = request.GetCommand().UnmarshalNew(); err == nil {
			state, meta, err = f.ProcessCommand(ctx, request.GetEntityId(), command)
		}
		if state == nil {
			state = &emptypb.Empty{}
			meta = &chiefpb.MetaData{EntityId: request.GetEntityId()}
		}
	case method == "/chief_of_state.v1.ChiefOfStateService/GetState" && f.GetState != nil:
		state, meta, err = f.GetState(ctx, request.GetEntityId())
		if state == nil && err == nil {
			err = status.Error(codes.NotFound, "the entity has no state")
		}
	default:
		err = status.Errorf(codes.Unimplemented, "chieftest.Fake has no function set for %s", method)
	}
	if err != nil {
		return err
	}

	if meta == nil {
		meta = &chiefpb.MetaData{EntityId: request.GetEntityId(), RevisionNumber: 1}
	}
	packed, err := anypb.New(state)
	if err != nil {
		return err
	}
	// Build the reply from this type for both methods. Their response messages have the same fields.
	return convert(&chiefpb.ProcessCommandResponse{State: packed, Meta: meta}, reply)
}

// convert copies one protobuf message into another by encoding and decoding it. The Go types can differ, as long as
// their fields match.
func convert(from, to any) error {
	codec := encoding.GetCodecV2("proto")
	data, err := codec.Marshal(from)
	if err != nil {
		return err
	}
	return codec.Unmarshal(data, to)
}

// NewStream implements [grpc.ClientConnInterface]. It always fails with UNIMPLEMENTED, because a Fake does not support
// subscriptions.
func (f *Fake) NewStream(_ context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Errorf(codes.Unimplemented, "chieftest.Fake does not support streams, so it cannot serve %s", method)
}
