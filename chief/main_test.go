package chief_test

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	overgrpc.LeaveOut("chief")
	goleak.VerifyTestMain(m)
}

// run starts a server. It is always the embedded one, because the tests use the same streams again.
func run(t *testing.T, opts ...eventstoretest.Option) *eventstoretest.Server {
	t.Helper()
	return eventstoretest.Run(t, append(opts, eventstoretest.ForceEmbedded())...)
}

// bank is a chief.Writer in Go. A command is a string with amounts, such as "5 -3". Each amount is an event, and the state is
// the balance.
type bank struct{}

func (bank) HandleCommand(_ context.Context, command, state *anypb.Any, _ *chiefpb.MetaData) (events []*anypb.Any, err error) {
	var text wrapperspb.StringValue
	if err := command.UnmarshalTo(&text); err != nil {
		return nil, err
	}
	balance := balanceOf(state)
	for word := range strings.FieldsSeq(text.GetValue()) {
		amount, err := strconv.ParseInt(word, 10, 64)
		if err != nil {
			return nil, err
		}
		if balance += amount; balance < 0 {
			refused, err := status.New(codes.FailedPrecondition, "insufficient funds").WithDetails(&errdetails.ErrorInfo{Reason: word})
			if err != nil {
				return nil, err
			}
			return nil, refused.Err()
		}
		events = append(events, pack(wrapperspb.Int64(amount)))
	}
	return events, nil
}

func (bank) HandleEvent(_ context.Context, event, state *anypb.Any, _ *chiefpb.MetaData) (*anypb.Any, error) {
	return pack(wrapperspb.Int64(balanceOf(state) + balanceOf(event))), nil
}

// balanceOf returns the number in a message, and 0 for google.protobuf.Empty.
func balanceOf(m *anypb.Any) int64 {
	var n wrapperspb.Int64Value
	_ = m.UnmarshalTo(&n)
	return n.GetValue()
}

func pack(m proto.Message) *anypb.Any {
	packed, err := anypb.New(m)
	if err != nil {
		panic(err)
	}
	return packed
}

// handler is a write handler as an application for Chief of State has it. Without its functions, it is the bank.
type handler struct {
	cospb.UnimplementedWriteSideHandlerServiceServer
	command func(context.Context, *cospb.HandleCommandRequest) (*cospb.HandleCommandResponse, error)
	event   func(context.Context, *cospb.HandleEventRequest) (*cospb.HandleEventResponse, error)
}

func (h *handler) HandleCommand(ctx context.Context, r *cospb.HandleCommandRequest) (*cospb.HandleCommandResponse, error) {
	if h.command != nil {
		return h.command(ctx, r)
	}
	events, err := bank{}.HandleCommand(ctx, r.GetCommand(), r.GetPriorState(), nil)
	return &cospb.HandleCommandResponse{Events: events}, err
}

func (h *handler) HandleEvent(ctx context.Context, r *cospb.HandleEventRequest) (*cospb.HandleEventResponse, error) {
	if h.event != nil {
		return h.event(ctx, r)
	}
	state, err := bank{}.HandleEvent(ctx, r.GetEvent(), r.GetPriorState(), nil)
	return &cospb.HandleEventResponse{ResultingState: state}, err
}

// writer returns a chief.Writer that calls the handler over gRPC.
func (h *handler) writer(t *testing.T) chief.Writer {
	t.Helper()
	return chief.RemoteWriter(serve(t, func(s *grpc.Server) { cospb.RegisterWriteSideHandlerServiceServer(s, h) }))
}

// serve starts a gRPC server and returns a connection to it.
func serve(t *testing.T, register func(*grpc.Server), opts ...grpc.ServerOption) *grpc.ClientConn {
	t.Helper()
	listener := bufconn.Listen(1 << 20)
	s := grpc.NewServer(append(opts, grpc.MaxRecvMsgSize(100<<20))...)
	register(s)
	go func() { _ = s.Serve(listener) }()
	t.Cleanup(s.Stop)
	conn, err := grpc.NewClient("passthrough:memory", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(100<<20)),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, conn.Close()) })
	return conn
}

// node is a process with the service, and a client of an application for Chief of State.
type node struct {
	t *testing.T
	cospb.ChiefOfStateServiceClient
	history       chiefpb.HistoryServiceClient
	subscriptions chiefpb.SubscriptionServiceClient
	service       *chief.Service
}

// start starts a node. The config needs only what differs from the defaults.
func start(t *testing.T, client *eventstore.Client, cfg chief.Config) *node {
	t.Helper()
	cfg.Service = "bank"
	if cfg.Writer == nil {
		cfg.Writer = bank{}
	}
	cfg.Timeout = cmp.Or(cfg.Timeout, time.Minute) // a busy machine can miss the default
	service, err := chief.New(client, cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, service.Close()) })
	conn := serve(t, func(s *grpc.Server) { service.Register(s) })
	return newNode(t, conn, service)
}

func newNode(t *testing.T, conn grpc.ClientConnInterface, service *chief.Service) *node {
	t.Helper()
	return &node{t, cospb.NewChiefOfStateServiceClient(conn), chiefpb.NewHistoryServiceClient(conn), chiefpb.NewSubscriptionServiceClient(conn), service}
}

// process sends a command to the bank.
func (n *node) process(ctx context.Context, id, command string) (*cospb.ProcessCommandResponse, error) {
	return n.ProcessCommand(ctx, &cospb.ProcessCommandRequest{EntityId: id, Command: pack(wrapperspb.String(command))})
}

// ok is process for a command that succeeds.
func (n *node) ok(id, command string) *cospb.ProcessCommandResponse {
	n.t.Helper()
	response, err := n.process(n.t.Context(), id, command)
	require.NoError(n.t, err)
	return response
}

func (n *node) state(id string) (*cospb.GetStateResponse, error) {
	return n.GetState(n.t.Context(), &cospb.GetStateRequest{EntityId: id})
}

func requireStatus(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	require.Equal(t, code, status.Code(err), "%v", err)
	require.Contains(t, status.Convert(err).Message(), text)
}
