package chief_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// program changes the balance of an account, and returns the new one. The balance must not become negative. id may be empty.
type program func(ctx context.Context, id string, amount int64) (int64, error)

// setup says how a program is started. Its account is in the stream bank-<key>.
type setup struct {
	client   *eventstore.Client
	key      string
	deciding func() // called for each decision
	isNewer  bool   // it also stores an event of a type that the older version does not know
}

// programs has the same program with each package that uses internal/app/engine. This module is the only one that has them all.
var programs = map[string]func(*testing.T, setup) program{
	"atomicstore": withStore, "atomicstore folded": withFoldedStore, "eventsrc": withView, "chief": withService,
}

type (
	moved struct{ Amount int64 }
	noted struct{}
)

var errFunds = errors.New("insufficient funds")

func (s setup) registry() *typed.Registry[any] {
	if s.isNewer {
		return typed.NewRegistry[any](typed.JSON[moved]("moved"), typed.JSON[noted]("noted"))
	}
	return typed.NewRegistry[any](typed.JSON[moved]("moved")).Skip(nil)
}

func (s setup) events(amount int64) []any {
	if s.isNewer {
		return []any{moved{amount}, noted{}}
	}
	return []any{moved{amount}}
}

func (s setup) decide(balance, amount int64) error {
	if s.deciding != nil {
		s.deciding()
	}
	if balance+amount < 0 {
		return errFunds
	}
	return nil
}

func add(balance int64, e typed.Event[any]) int64 {
	m, _ := e.Value.(moved)
	return balance + m.Amount
}

func optional[O any](id string, option func(string) O) []O {
	if id == "" {
		return nil
	}
	return []O{option(id)}
}

func withStore(t *testing.T, s setup) program {
	t.Helper()
	store, err := atomicstore.New(s.client, atomicstore.Config[any]{Category: "bank", Events: s.registry(), Timeout: time.Minute})
	require.NoError(t, err)
	sum := func(past []typed.Event[any]) (balance int64) {
		for _, e := range past {
			balance = add(balance, e)
		}
		return balance
	}
	return func(ctx context.Context, id string, amount int64) (int64, error) {
		result, err := store.StoreAllIfValid(ctx, s.key, s.events(amount), func(_ context.Context, past []typed.Event[any]) error {
			return s.decide(sum(past), amount)
		}, optional(id, atomicstore.RequestID)...)
		return sum(result.Events), err
	}
}

func withFoldedStore(t *testing.T, s setup) program {
	t.Helper()
	store, err := atomicstore.NewFolded(s.client, atomicstore.FoldedConfig[any, int64]{
		Config: atomicstore.Config[any]{Category: "bank", Events: s.registry(), Timeout: time.Minute},
		Fold:   add, Snapshots: "balance", SnapshotEvery: 4,
	})
	require.NoError(t, err)
	return func(ctx context.Context, id string, amount int64) (int64, error) {
		result, err := store.StoreAllIfValid(ctx, s.key, s.events(amount), func(_ context.Context, balance int64) error {
			return s.decide(balance, amount)
		}, optional(id, atomicstore.RequestID)...)
		return result.State, err
	}
}

func withView(t *testing.T, s setup) program {
	t.Helper()
	stream := eventsrc.NewStream(eventsrc.On(s.client), "bank", s.registry(), eventsrc.WithBackoff(eventsrc.FullJitter(1000, time.Millisecond, 1)))
	view := eventsrc.NewView(stream, eventsrc.ViewConfig[any, int64]{Evolve: add, Snapshots: eventsrc.SnapshotsOn(s.client), SnapshotEvery: 4})
	return func(ctx context.Context, id string, amount int64) (int64, error) {
		after, err := view.Update(ctx, s.key, func(balance int64) ([]any, error) {
			return s.events(amount), s.decide(balance, amount)
		}, optional(id, eventsrc.RequestID)...)
		return after.Value, err
	}
}

// methods is a gRPC server that calls the methods of a service in the goroutine of the caller.
type methods map[string]grpc.MethodHandler

func (m methods) RegisterService(service *grpc.ServiceDesc, _ any) {
	for _, method := range service.Methods {
		m[method.MethodName] = method.Handler
	}
}

// deciding is the Writer of withService.
type deciding struct {
	bank
	setup
}

func (w deciding) HandleCommand(_ context.Context, command, state *anypb.Any, _ *chiefpb.MetaData) ([]*anypb.Any, error) {
	events := []*anypb.Any{command}
	if w.isNewer {
		events = append(events, pack(wrapperspb.String("noted")))
	}
	if err := w.decide(balanceOf(state), balanceOf(command)); err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return events, nil
}

func withService(t *testing.T, s setup) program {
	t.Helper()
	service, err := chief.New(s.client, chief.Config{Service: "bank", Writer: deciding{setup: s}, Timeout: time.Minute})
	require.NoError(t, err)
	server := make(methods)
	service.Register(server)
	return func(ctx context.Context, id string, amount int64) (int64, error) {
		if id != "" {
			ctx = metadata.NewIncomingContext(ctx, metadata.Pairs(chief.IdempotencyKeyHeader, id))
		}
		response, err := server["ProcessCommand"](service, ctx, func(in any) error {
			request := in.(*chiefpb.ProcessCommandRequest)
			request.EntityId, request.Command = s.key, pack(wrapperspb.Int64(amount))
			return nil
		}, nil)
		if err != nil {
			return 0, fromStatus(err)
		}
		return balanceOf(response.(*chiefpb.ProcessCommandResponse).GetState()), nil
	}
}

// fromStatus returns an error that matches the same errors as those of the other packages.
func fromStatus(err error) error {
	switch status.Code(err) { //nolint:exhaustive // the tests tell only these apart
	case codes.FailedPrecondition:
		return errFunds
	case codes.DeadlineExceeded:
		err = fmt.Errorf("%w: %w", context.DeadlineExceeded, err)
	}
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(interface{ GetReason() string }); ok && info.GetReason() == chief.ReasonMaybeStored {
			return &eventstore.OpError{Op: "command", Unknown: true, Err: err}
		}
	}
	return err
}
