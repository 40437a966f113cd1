package chieftest_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/chieftest"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/chief/examples/bank/bankpb"
)

// odd is a writer that does everything that the service has to deal with. It records its calls.
type odd struct{ calls []string }

func (o *odd) record(method string, m, state *anypb.Any, meta *chiefpb.MetaData) string {
	var text wrapperspb.StringValue
	_ = m.UnmarshalTo(&text)
	o.calls = append(o.calls, fmt.Sprintf("%s %q %s %s revision %d dated %t", method, text.GetValue(), state.MessageName(),
		meta.GetEntityId(), meta.GetRevisionNumber(), meta.GetRevisionDate() != nil))
	return text.GetValue()
}

func (o *odd) HandleCommand(_ context.Context, command, state *anypb.Any, meta *chiefpb.MetaData) ([]*anypb.Any, error) {
	switch o.record("command", command, state, meta) {
	case "no event":
		return nil, nil
	case "two events":
		return []*anypb.Any{command, nil, {}, pack(wrapperspb.String("second"))}, nil
	case "an error":
		return nil, errors.New("the writer has failed")
	case "a status":
		return nil, status.Error(codes.FailedPrecondition, "refused")
	}
	return []*anypb.Any{command, command}, nil
}

func (o *odd) HandleEvent(_ context.Context, event, state *anypb.Any, meta *chiefpb.MetaData) (*anypb.Any, error) {
	switch o.record("event", event, state, meta) {
	case "no state":
		return nil, nil
	case "an event that is refused":
		return nil, status.Error(codes.DataLoss, "refused")
	}
	return event, nil
}

// A test without a service makes the same calls as the service, and gets the same results.
func TestTheWriterIsCalledAsByTheService(t *testing.T) {
	served, tested := &odd{}, &odd{}
	texts := chieftyped.NewClient[*wrapperspb.StringValue](chieftest.Run(t, chief.Config{Writer: served}))
	entity := chieftest.For(t, tested, "7")
	for _, text := range []string{
		"no event", "an error", "a status", "no state", "an event that is refused", "two events", "no event", "one more",
	} {
		state, _, err := texts.ProcessCommand(t.Context(), "7", wrapperspb.String(text))
		result := entity.When(wrapperspb.String(text))
		require.Equal(t, served.calls, tested.calls, text)
		if err != nil {
			result.ThenError(status.Code(err), status.Convert(err).Message())
			continue
		}
		switch text {
		case "no event":
			result.Then()
		case "two events":
			result.Then(wrapperspb.String(text), wrapperspb.String("second")).ThenState(state)
			entity = entity.Given(wrapperspb.String(text), wrapperspb.String("second"))
			tested.calls = served.calls // Given has called the writer too
		default:
			result.Then(wrapperspb.String(text), wrapperspb.String(text)).ThenState(state)
		}
	}
}

func TestGivenState(t *testing.T) {
	o := &odd{}
	entity := chieftest.For(t, o, "7")
	entity.When(wrapperspb.String("no event")).Then().ThenState(&emptypb.Empty{})
	entity.GivenState(wrapperspb.Int64(5)).When(wrapperspb.String("no event")).Then().ThenState(wrapperspb.Int64(5))
	require.Equal(t, []string{
		`command "no event" google.protobuf.Empty 7 revision 0 dated false`,
		`command "no event" google.protobuf.Int64Value 7 revision 1 dated true`,
	}, o.calls)
}

// failing is a test that is expected to fail.
type failing struct {
	testing.TB
	message string
}

func (f *failing) Errorf(format string, args ...any) { f.message += fmt.Sprintf(format, args...) }
func (f *failing) FailNow()                          { runtime.Goexit() }

func TestWrongExpectationsFail(t *testing.T) {
	rejection, err := status.New(codes.FailedPrecondition, "refused").WithDetails(&errdetails.ErrorInfo{Reason: "SMALL"})
	require.NoError(t, err)
	refusing := chieftyped.NewWriter(
		func(context.Context, proto.Message, *bankpb.BankAccount, *chiefpb.MetaData) ([]proto.Message, error) {
			return nil, rejection.Err()
		},
		func(context.Context, proto.Message, *bankpb.BankAccount, *chiefpb.MetaData) (*bankpb.BankAccount, error) {
			return nil, rejection.Err()
		},
	)
	chieftest.For(t, refusing, "7").When(&bankpb.GetAccount{}).ThenError(codes.FailedPrecondition, "refuse", &errdetails.ErrorInfo{Reason: "SMALL"})

	debit := &bankpb.DebitAccount{Amount: 100}
	for name, c := range map[string]struct {
		run      func(account, refused chieftest.Test)
		messages []string
	}{
		"another event": {
			func(account, _ chieftest.Test) {
				account.When(debit).Then(&bankpb.AccountDebited{Amount: 101})
			},
			[]string{"the command produced different events", "101", "AccountDebited"},
		},
		"another type": {
			func(account, _ chieftest.Test) {
				account.When(debit).Then(&bankpb.AccountCredited{Amount: 100})
			},
			[]string{"AccountCredited", "AccountDebited"},
		},
		"a missing event": {
			func(account, _ chieftest.Test) { account.When(debit).Then() },
			[]string{"AccountDebited"},
		},
		"another state": {
			func(account, _ chieftest.Test) {
				account.When(debit).ThenState(&bankpb.BankAccount{AccountBalance: 399})
			},
			[]string{"the command produced a different state", "399", "400"},
		},
		"an error instead of events": {
			func(account, _ chieftest.Test) { account.When(&bankpb.DebitAccount{Amount: 501}).Then() },
			[]string{"expected events, but the command failed", "insufficient funds"},
		},
		"an error instead of a state": {
			func(account, _ chieftest.Test) {
				account.When(&bankpb.DebitAccount{Amount: 501}).ThenState(&emptypb.Empty{})
			},
			[]string{"expected a state, but the command failed", "insufficient funds"},
		},
		"events instead of an error": {
			func(account, _ chieftest.Test) { account.When(debit).ThenError(codes.Internal, "") },
			[]string{"expected an error, but the command produced these events", "AccountDebited"},
		},
		"another code": {
			func(_, refused chieftest.Test) {
				refused.When(debit).ThenError(codes.Internal, "refused")
			},
			[]string{"the command failed with a different error", "FailedPrecondition"},
		},
		"another message": {
			func(_, refused chieftest.Test) {
				refused.When(debit).ThenError(codes.FailedPrecondition, "insufficient")
			},
			[]string{"the command failed with a different error", "insufficient", "refused"},
		},
		"other details": {
			func(_, refused chieftest.Test) {
				refused.When(debit).ThenError(codes.FailedPrecondition, "refused", &errdetails.ErrorInfo{Reason: "LARGE"})
			},
			[]string{"the error has different details", "LARGE", "SMALL"},
		},
		"an earlier event that is refused": {
			func(_, refused chieftest.Test) { refused.Given(&bankpb.AccountOpened{}) },
			[]string{"the writer rejected the given event", "refused"},
		},
		"a command that is nil": {
			func(account, _ chieftest.Test) { account.When(nil) },
			[]string{"encode the message"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := &failing{TB: t}
			ended := make(chan struct{})
			go func() {
				defer close(ended)
				c.run(chieftest.For(f, rules, "7").Given(&bankpb.AccountOpened{Balance: 500}), chieftest.For(f, refusing, "7"))
			}()
			<-ended
			require.NotEmpty(t, f.message)
			for _, m := range c.messages {
				require.Contains(t, f.message, m)
			}
		})
	}
}
