package chief_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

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
