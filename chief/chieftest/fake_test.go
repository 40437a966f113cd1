package chieftest_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/chieftest"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/chief/examples/bank/bankpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
)

// A Fake serves the typed client, and clients in generated code.
func TestFake(t *testing.T) {
	var key []string
	rejection, err := status.New(codes.FailedPrecondition, "refused").WithDetails(&errdetails.ErrorInfo{Reason: "SMALL"})
	require.NoError(t, err)
	fake := &chieftest.Fake{
		ProcessCommand: func(ctx context.Context, id string, command proto.Message) (proto.Message, *chiefpb.MetaData, error) {
			headers, _ := metadata.FromOutgoingContext(ctx)
			key = headers.Get(chief.IdempotencyKeyHeader)
			switch command := command.(type) {
			case *bankpb.OpenAccount:
				return &bankpb.BankAccount{AccountId: id, AccountBalance: command.GetBalance()}, nil, nil
			case *bankpb.CreditAccount:
				return &bankpb.BankAccount{}, &chiefpb.MetaData{RevisionNumber: 8}, nil
			case *bankpb.GetAccount:
				return nil, nil, nil
			}
			return nil, nil, rejection.Err()
		},
		GetState: func(_ context.Context, id string) (proto.Message, *chiefpb.MetaData, error) {
			switch id {
			case "none":
				return nil, nil, nil
			case "late":
				return nil, nil, context.DeadlineExceeded
			}
			return &bankpb.BankAccount{AccountId: id}, nil, nil
		},
	}
	typed, generated := chieftyped.NewClient[*bankpb.BankAccount](fake), cospb.NewChiefOfStateServiceClient(fake)
	ctx := metadata.AppendToOutgoingContext(t.Context(), chief.IdempotencyKeyHeader, "d34f")

	account, meta, err := typed.ProcessCommand(ctx, "7", &bankpb.OpenAccount{Balance: 5})
	require.NoError(t, err)
	require.Equal(t, "7 has 5", fmt.Sprint(account.GetAccountId(), " has ", account.GetAccountBalance()))
	require.Equal(t, "7 at 1", fmt.Sprint(meta.GetEntityId(), " at ", meta.GetRevisionNumber()))
	require.Equal(t, []string{"d34f"}, key)
	_, meta, err = typed.ProcessCommand(ctx, "7", &bankpb.CreditAccount{})
	require.NoError(t, err)
	require.Equal(t, uint32(8), meta.GetRevisionNumber())
	account, meta, err = typed.ProcessCommand(ctx, "7", &bankpb.GetAccount{})
	require.NoError(t, err)
	require.True(t, proto.Equal(&bankpb.BankAccount{}, account))
	require.Zero(t, meta.GetRevisionNumber())
	_, _, err = typed.ProcessCommand(ctx, "7", &bankpb.DebitAccount{})
	require.Equal(t, codes.FailedPrecondition, status.Code(err))
	require.Equal(t, "SMALL", status.Convert(err).Details()[0].(*errdetails.ErrorInfo).GetReason())

	response, err := generated.ProcessCommand(ctx, &cospb.ProcessCommandRequest{EntityId: "7", Command: pack(&bankpb.OpenAccount{Balance: 5})})
	require.NoError(t, err)
	require.True(t, proto.Equal(pack(&bankpb.BankAccount{AccountId: "7", AccountBalance: 5}), response.GetState()))
	require.Equal(t, uint32(1), response.GetMeta().GetRevisionNumber())
	state, err := generated.GetState(ctx, &cospb.GetStateRequest{EntityId: "7"})
	require.NoError(t, err)
	require.True(t, proto.Equal(pack(&bankpb.BankAccount{AccountId: "7"}), state.GetState()))

	for id, code := range map[string]codes.Code{"none": codes.NotFound, "late": codes.DeadlineExceeded} {
		_, err = generated.GetState(ctx, &cospb.GetStateRequest{EntityId: id})
		require.Equal(t, code, status.Code(err), id)
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	_, err = generated.GetState(ended, &cospb.GetStateRequest{EntityId: "7"})
	require.Equal(t, codes.Canceled, status.Code(err))
	_, _, err = chieftyped.NewClient[*bankpb.BankAccount](&chieftest.Fake{}).GetState(ctx, "7")
	require.Equal(t, codes.Unimplemented, status.Code(err))
	require.ErrorContains(t, err, "has no function set for /chief_of_state.v1.ChiefOfStateService/GetState")
}
