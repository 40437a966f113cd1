// Package chieftyped lets Go programs use package chief with their own protobuf message types instead of Any. [Client]
// sends commands, [NewWriter] adapts your business rules, and [NewReadHandler] adapts a read handler.
//
//	accounts := chieftyped.NewClient[*bankpb.BankAccount](conn)
//	account, meta, err := accounts.ProcessCommand(ctx, "7", &bankpb.CreditAccount{Amount: 500})
//	if err != nil {
//		return err
//	}
//	fmt.Println(account.GetAccountBalance(), "cents at revision", meta.GetRevisionNumber())
//
// The client also works with Chief of State, and does not conflict with a program's own generated code for
// chief_of_state.v1.
package chieftyped

import (
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// Client sends commands to entities whose state has type S. Its methods are safe for concurrent use.
type Client[S proto.Message] struct{ conn grpc.ClientConnInterface }

// NewClient returns a client that calls the service over conn. S is a generated message type, such as
// *bankpb.BankAccount.
func NewClient[S proto.Message](conn grpc.ClientConnInterface) *Client[S] { return &Client[S]{conn} }

const service = "/chief_of_state.v1.ChiefOfStateService/"

// ProcessCommand sends a command to an entity, and returns the resulting state and the metadata of the last event. If
// the entity is new and the command produced no events, the state is an empty message and the revision is 0.
//
// To make retries safe, give the command an idempotency key (see chief.IdempotencyKeyHeader).
//
// An error carries the gRPC status from the service or the write handler, including its details. If the returned state
// is not an S, the code is INTERNAL. In that case the command's events have been stored, and the metadata is still
// returned.
func (c *Client[S]) ProcessCommand(ctx context.Context, id string, command proto.Message, opts ...grpc.CallOption) (S, *chiefpb.MetaData, error) {
	var none S
	packed, err := pack(command)
	if err != nil {
		return none, nil, status.Errorf(codes.InvalidArgument, "encode the command: %v", err)
	}

	var response chiefpb.ProcessCommandResponse
	if err := c.conn.Invoke(ctx, service+"ProcessCommand", &chiefpb.ProcessCommandRequest{EntityId: id, Command: packed}, &response, opts...); err != nil {
		return none, nil, err
	}

	state, err := unpack[S]("state", response.GetState())
	return state, response.GetMeta(), err
}

// GetState returns the state of an entity and the metadata of its last event. If the entity does not exist, the state
// is an empty message and the revision is 0. Errors are reported as for [Client.ProcessCommand].
func (c *Client[S]) GetState(ctx context.Context, id string, opts ...grpc.CallOption) (S, *chiefpb.MetaData, error) {
	var response chiefpb.GetStateResponse
	err := c.conn.Invoke(ctx, service+"GetState", &chiefpb.GetStateRequest{EntityId: id}, &response, opts...)
	switch {
	case status.Code(err) == codes.NotFound:
		return empty[S](), &chiefpb.MetaData{EntityId: id}, nil
	case err != nil:
		var none S
		return none, nil, err
	}

	state, err := unpack[S]("state", response.GetState())
	return state, response.GetMeta(), err
}

func pack(m proto.Message) (*anypb.Any, error) {
	if m == nil || !m.ProtoReflect().IsValid() {
		return nil, errors.New("the message is nil")
	}
	return anypb.New(m)
}

func empty[M proto.Message]() M {
	var m M
	return m.ProtoReflect().New().Interface().(M)
}

// unpack decodes packed into a message of type M. A missing message or google.protobuf.Empty yields an empty M. what
// names the message in errors.
func unpack[M proto.Message](what string, packed *anypb.Any) (M, error) {
	m := empty[M]()
	isMissing := packed.GetTypeUrl() == "" && len(packed.GetValue()) == 0
	if isMissing || packed.MessageIs((*emptypb.Empty)(nil)) {
		return m, nil
	}

	var none M
	if !packed.MessageIs(m) {
		return none, status.Errorf(codes.Internal, "the %s is a %s, expected a %s", what, packed.MessageName(), m.ProtoReflect().Descriptor().FullName())
	}
	if err := packed.UnmarshalTo(m); err != nil {
		return none, status.Errorf(codes.Internal, "decode the %s %s: %v", what, packed.MessageName(), err)
	}
	return m, nil
}
