package chief_test

import (
	"io"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
)

// awaitSubscribed waits until a subscription of Chief of State has begun.
func awaitSubscribed(t *testing.T, stream grpc.ClientStream, err error) {
	t.Helper()
	require.NoError(t, err)
	headers, err := stream.Header()
	require.NoError(t, err)
	require.NotNil(t, headers)
}

func TestTheSubscriptionsOfChiefOfState(t *testing.T) {
	n := start(t, run(t).Client(t), chief.Config{Subscriptions: true})
	n.ok("7", "5")
	single, err := n.Subscribe(t.Context(), &cospb.SubscribeRequest{EntityId: "7"})
	awaitSubscribed(t, single, err)
	all, err := n.SubscribeAll(t.Context(), &cospb.SubscribeAllRequest{SubscriptionId: "mine"})
	awaitSubscribed(t, all, err)
	n.ok("8", "1")
	n.ok("7", "2")

	r, err := single.Recv()
	require.NoError(t, err)
	require.Equal(t, []any{int64(2), int64(7), uint32(2)}, []any{balanceOf(r.GetEvent()), balanceOf(r.GetResultingState()), r.GetMeta().GetRevisionNumber()})
	require.NoError(t, uuid.Validate(r.GetSubscriptionId()))
	for _, id := range []string{r.GetSubscriptionId(), "unknown"} {
		reply, err := n.Unsubscribe(t.Context(), &cospb.UnsubscribeRequest{SubscriptionId: id})
		require.NoError(t, err)
		require.Equal(t, id, reply.GetSubscriptionId())
	}
	n.ok("7", "1")
	_, err = single.Recv()
	require.ErrorIs(t, err, io.EOF)

	for _, id := range []string{"8", "7", "7"} {
		r, err := all.Recv()
		require.NoError(t, err)
		require.Equal(t, []string{id, "mine"}, []string{r.GetMeta().GetEntityId(), r.GetSubscriptionId()})
	}
	reply, err := n.UnsubscribeAll(t.Context(), &cospb.UnsubscribeAllRequest{SubscriptionId: "mine"})
	require.NoError(t, err)
	require.Equal(t, "mine", reply.GetSubscriptionId())
	_, err = all.Recv()
	require.ErrorIs(t, err, io.EOF)
}

func TestSubscriptionsOfChiefOfStateThatAreRejected(t *testing.T) {
	for enabled, code := range map[bool]codes.Code{true: codes.InvalidArgument, false: codes.Unimplemented} {
		n := start(t, run(t).Client(t), chief.Config{Subscriptions: enabled})
		single, err := n.Subscribe(t.Context(), new(cospb.SubscribeRequest))
		require.NoError(t, err)
		_, err = single.Recv()
		requireStatus(t, err, code, "")
		all, err := n.SubscribeAll(t.Context(), &cospb.SubscribeAllRequest{SubscriptionId: strings.Repeat("a", 256)})
		require.NoError(t, err)
		_, err = all.Recv()
		requireStatus(t, err, code, "")
		_, err = n.Unsubscribe(t.Context(), new(cospb.UnsubscribeRequest))
		requireStatus(t, err, code, "")
		_, err = n.UnsubscribeAll(t.Context(), new(cospb.UnsubscribeAllRequest))
		requireStatus(t, err, code, "")
	}
}
