// Package rules implements the bank's business rules.
package rules

import (
	"context"
	"math"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/chief/examples/bank/bankpb"
)

// Writer is the bank's write handler, implemented in Go.
var Writer = chieftyped.NewWriter(handleCommand, handleEvent)

// handleCommand returns the events that result from a command, or an error to reject it.
func handleCommand(_ context.Context, command proto.Message, account *bankpb.BankAccount, meta *chiefpb.MetaData) ([]proto.Message, error) {
	exists := meta.GetRevisionNumber() > 0
	switch c := command.(type) {
	case *bankpb.OpenAccount:
		switch {
		case exists:
			return nil, status.Error(codes.AlreadyExists, "the account exists already")
		case c.GetOwner() == "":
			return nil, invalid("owner", "the account needs an owner")
		case c.GetBalance() < 0:
			return nil, invalid("balance", "the balance must not be negative")
		}
		return []proto.Message{&bankpb.AccountOpened{Owner: c.GetOwner(), Balance: c.GetBalance()}}, nil
	case *bankpb.CreditAccount:
		switch {
		case !exists:
			return nil, status.Error(codes.NotFound, "account not found")
		case c.GetAmount() < 0:
			return nil, invalid("amount", "the amount must not be negative")
		case c.GetAmount() > math.MaxInt64-account.GetAccountBalance():
			return nil, invalid("amount", "the balance would be too large")
		case c.GetAmount() == 0:
			return nil, nil
		}
		return []proto.Message{&bankpb.AccountCredited{Amount: c.GetAmount()}}, nil
	case *bankpb.DebitAccount:
		switch {
		case !exists:
			return nil, status.Error(codes.NotFound, "account not found")
		case c.GetAmount() < 0:
			return nil, invalid("amount", "the amount must not be negative")
		case c.GetAmount() > account.GetAccountBalance():
			return nil, invalid("amount", "insufficient funds")
		case c.GetAmount() == 0:
			return nil, nil
		}
		return []proto.Message{&bankpb.AccountDebited{Amount: c.GetAmount()}}, nil
	case *bankpb.GetAccount:
		return nil, nil
	}
	return nil, unknown(command)
}

// handleEvent returns the account after an event.
func handleEvent(_ context.Context, event proto.Message, account *bankpb.BankAccount, meta *chiefpb.MetaData) (*bankpb.BankAccount, error) {
	switch e := event.(type) {
	case *bankpb.AccountOpened:
		return &bankpb.BankAccount{AccountId: meta.GetEntityId(), AccountOwner: e.GetOwner(), AccountBalance: e.GetBalance()}, nil
	case *bankpb.AccountCredited:
		account.AccountBalance += e.GetAmount()
	case *bankpb.AccountDebited:
		account.AccountBalance -= e.GetAmount()
	default:
		return nil, unknown(event)
	}
	return account, nil
}

func unknown(m proto.Message) error {
	return status.Errorf(codes.InvalidArgument, "unknown message %s", m.ProtoReflect().Descriptor().FullName())
}

// invalid returns an INVALID_ARGUMENT error whose details name the offending field.
func invalid(field, description string) error {
	s, err := status.New(codes.InvalidArgument, description).WithDetails(&errdetails.BadRequest{
		FieldViolations: []*errdetails.BadRequest_FieldViolation{{Field: field, Description: description}},
	})
	if err != nil {
		return err
	}
	return s.Err()
}
