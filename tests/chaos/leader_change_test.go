package chaos_test

import (
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
)

// A leader becomes a follower. Another node with the same events becomes the leader. The old leader keeps its
// connections, like a real one, and does not inform the clients. With its first call the client must connect to the
// new leader and repeat the calls in flight there. Its subscription must continue after its last event, and its
// consumer must join the group again.
func TestALostLeadTakesEverythingAlong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		network := memnet.New()
		onNetwork := eventstoretest.OnNetwork(network)
		first := eventstoretest.Run(t, onNetwork, eventstoretest.ForceEmbedded())
		second := eventstoretest.Run(t, onNetwork, eventstoretest.ForceEmbedded())
		event := func(n int) []eventstore.EventData {
			return []eventstore.EventData{{ID: uuid.NewSHA1(uuid.Nil, []byte(strconv.Itoa(n))), Type: "t", Data: []byte(strconv.Itoa(n))}}
		}
		const before, after = 10, 50
		settings := persistent.DefaultSettings()
		settings.From = eventstore.Start
		for _, node := range []*eventstoretest.Server{first, second} {
			c := node.Client(t)
			for n := range before {
				_, err := c.Append(ctx, "s", eventstore.ExpectedVersion(n-1), event(n))
				require.NoError(t, err)
			}
			require.NoError(t, persistent.Create(ctx, c, "s", "g", settings))
			require.NoError(t, c.Close())
		}

		target, err := eventstore.ParseTarget(second.URL())
		require.NoError(t, err)
		host, port, err := net.SplitHostPort(target.Addr)
		require.NoError(t, err)
		number, err := strconv.ParseInt(port, 10, 32)
		require.NoError(t, err)
		info, err := proto.Marshal(&pb.LeaderInfo{
			ExternalTcpAddress: &host, ExternalTcpPort: new(int32(number)), HttpAddress: &host, HttpPort: proto.Int32(1),
		})
		require.NoError(t, err)
		rejection, err := proto.Marshal(&pb.NotHandled{Reason: pb.NotHandled_NotLeader.Enum(), AdditionalInfo: info})
		require.NoError(t, err)
		var lost atomic.Bool
		first.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			switch f.Command {
			case messages.WriteEvents, messages.ConnectToPersistentSubscription, messages.ReadStreamEventsForward:
				if lost.Load() {
					return eventstoretest.Answer(messages.NotHandled, rejection)
				}
			}
			return eventstoretest.Pass
		})

		c := first.Client(t)
		sub, err := subscription.Open(ctx, c, subscription.Config{Stream: "s"})
		require.NoError(t, err)
		group, err := persistent.Join(ctx, c, persistent.Config{Stream: "s", Group: "g"})
		require.NoError(t, err)
		requireEvent := func(e eventstore.ResolvedEvent, n int) {
			t.Helper()
			require.EqualValues(t, n, e.Event.Number)
			require.Equal(t, strconv.Itoa(n), string(e.Event.Data))
		}
		for n := range before {
			e, err := sub.Recv(ctx)
			require.NoError(t, err)
			requireEvent(e, n)
		}
		m, err := group.Recv(ctx)
		require.NoError(t, err)
		requireEvent(m.ResolvedEvent, 0)

		lost.Store(true)
		pending := make([]*eventstore.PendingWrite, after)
		for n := range pending {
			pending[n] = c.AppendAsync(ctx, "s", eventstore.Any, event(before+n))
		}
		stored := make(map[int64]bool)
		for _, p := range pending {
			result, err := p.Wait(ctx)
			require.NoError(t, err)
			stored[int64(result.Last)] = true
		}
		require.Len(t, stored, after, "each event must be stored once")
		require.Equal(t, target.Addr, c.State().Addr)
		page, err := c.ReadPage(ctx, "s", eventstore.Start, 100)
		require.NoError(t, err)
		require.Len(t, page.Events, before+after)
		for n := before; n < before+after; n++ {
			e, err := sub.Recv(ctx)
			require.NoError(t, err)
			require.Equal(t, page.Events[n].Event.ID, e.Event.ID)
		}
		// Until the old connection has ended, the consumer still gets messages from the old group.
		synctest.Wait()
		for n := range before + after { // the group on the new leader has not delivered anything yet
			m, err := group.Recv(ctx)
			require.NoError(t, err)
			require.EqualValues(t, n, m.Event.Number)
			require.NoError(t, group.Ack(ctx, m))
		}
		require.NoError(t, sub.Close())
		require.NoError(t, group.Close())
	})
}
