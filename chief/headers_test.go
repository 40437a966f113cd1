package chief_test

import (
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
)

func TestHeaders(t *testing.T) {
	var withCommand, withEvent metadata.MD
	h := new(handler)
	h.command = func(ctx context.Context, r *cospb.HandleCommandRequest) (*cospb.HandleCommandResponse, error) {
		withCommand, _ = metadata.FromIncomingContext(ctx)
		return (&handler{}).HandleCommand(ctx, r)
	}
	h.event = func(ctx context.Context, r *cospb.HandleEventRequest) (*cospb.HandleEventResponse, error) {
		withEvent, _ = metadata.FromIncomingContext(ctx)
		return (&handler{}).HandleEvent(ctx, r)
	}
	n := start(t, run(t).Client(t), chief.Config{
		Writer:            h.writer(t),
		PropagatedHeaders: []string{"X-User", " x-user ", "x-key-bin", "x-missing"},
		PersistedHeaders:  []string{"X-Trace", "x-key-bin", "x-trace", "x-empty"},
	})
	ctx := metadata.AppendToOutgoingContext(t.Context(),
		"x-user", "ann", "x-user", "bob", "x-trace", "1", "x-trace", "2", "x-key-bin", "\x00\xff", "x-empty", "", "x-other", "secret")
	r, err := n.process(ctx, "7", "5 5")
	require.NoError(t, err)

	require.Equal(t, []string{"ann", "bob"}, withCommand["x-user"])
	require.Equal(t, []string{"\x00\xff"}, withCommand["x-key-bin"])
	for _, name := range []string{"x-missing", "x-trace", "x-other", "x-empty"} {
		require.NotContains(t, withCommand, name)
	}
	for name := range withEvent {
		require.NotContains(t, name, "x-", "the handler gets no headers with an event")
	}

	text := func(key, value string) *cospb.Header {
		return &cospb.Header{Key: key, Value: &cospb.Header_StringValue{StringValue: value}}
	}
	want := &cospb.MetaData{Headers: []*cospb.Header{
		text("X-Trace", "1"), text("X-Trace", "2"),
		{Key: "x-key-bin", Value: &cospb.Header_BytesValue{BytesValue: []byte("\x00\xff")}},
		text("x-empty", ""),
	}}
	state, err := n.state("7")
	require.NoError(t, err)
	for _, meta := range []*cospb.MetaData{r.GetMeta(), state.GetMeta()} {
		require.True(t, proto.Equal(want, &cospb.MetaData{Headers: meta.GetHeaders()}), "%v", meta)
	}
	require.Empty(t, n.ok("7", "1").GetMeta().GetHeaders(), "each command has its own headers")
}

func TestTraceHeadersReachTheWriteHandlerOnce(t *testing.T) {
	received := make(chan metadata.MD, 2) // of a command and its event
	record := func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		headers, _ := metadata.FromIncomingContext(ctx)
		received <- headers
		return next(ctx, in)
	}
	conn := serve(t, func(s *grpc.Server) { cospb.RegisterWriteSideHandlerServiceServer(s, new(handler)) }, grpc.UnaryInterceptor(record))
	n := start(t, run(t).Client(t), chief.Config{Writer: chief.RemoteWriter(conn), PropagatedHeaders: []string{"Traceparent"}})
	check := func(want ...string) {
		t.Helper()
		for range 2 {
			got := <-received
			require.Equal(t, want, slices.Concat(got["traceparent"], got["tracestate"], got["baggage"]))
		}
	}
	ctx := metadata.AppendToOutgoingContext(t.Context(), "traceparent", "p", "tracestate", "s", "baggage", "b")
	_, err := n.process(ctx, "7", "1")
	require.NoError(t, err)
	check("p", "s", "b")

	r := serveHTTP(t, n)("POST", "/v1/commands/7/process", commandJSON(t, wrapperspb.String("1")), "Traceparent", "p", "Baggage", "caf\xe9")
	require.Empty(t, r.Error)
	check("p")

	trace := func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		return next(metadata.AppendToOutgoingContext(ctx, "traceparent", "own"), in)
	}
	_, err = newNode(t, serve(t, func(s *grpc.Server) { n.service.Register(s) }, grpc.UnaryInterceptor(trace)), nil).process(ctx, "7", "1")
	require.NoError(t, err)
	check("own", "s", "b")
}

func TestHeadersThatAreNotUTF8(t *testing.T) {
	call := serveHTTP(t, start(t, run(t).Client(t), chief.Config{PropagatedHeaders: []string{"X-Sent"}, PersistedHeaders: []string{"X-Stored"}}))
	command := commandJSON(t, wrapperspb.String("1"))
	for _, name := range []string{chief.IdempotencyKeyHeader, chief.ExpectedRevisionHeader, "x-sent", "X-Stored"} {
		r := call("POST", "/v1/commands/7/process", command, name, "caf\xe9")
		require.Equal(t, "INVALID_ARGUMENT", r.Code)
		require.Contains(t, r.Error, name)
	}
	require.Equal(t, int64(1), call("POST", "/v1/commands/7/process", command, "x-other", "caf\xe9").balance(t))
}

func TestEachErrorIsAlsoInATrailer(t *testing.T) {
	service := start(t, run(t).Client(t), chief.Config{}).service
	hide := func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		out, err := next(ctx, in)
		if status.Code(err) == codes.InvalidArgument {
			err = status.Error(codes.PermissionDenied, "hidden")
		}
		return out, err
	}
	n := newNode(t, serve(t, func(s *grpc.Server) { service.Register(s) }, grpc.UnaryInterceptor(hide)), service)
	for id, code := range map[string]codes.Code{"7": codes.NotFound, "": codes.PermissionDenied} {
		var trailer metadata.MD
		_, err := n.GetState(t.Context(), &cospb.GetStateRequest{EntityId: id}, grpc.Trailer(&trailer))
		requireStatus(t, err, code, "")
		want, err := proto.Marshal(status.Convert(err).Proto())
		require.NoError(t, err)
		require.Equal(t, []string{string(want)}, trailer["grpc-status-details-bin"])
	}
}
