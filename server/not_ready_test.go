package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// refusesAllReads checks the requests that real servers count as reads, although some have no reply otherwise.
func (m *memberPeer) refusesAllReads() {
	m.t.Helper()
	notReady := func(a answer) {
		m.t.Helper()
		reason, _ := m.notHandled(a)
		require.Equal(m.t, pb.NotHandled_NotReady, reason)
	}
	notReady(m.call(&messages.StreamRead{Stream: "s", Count: 1})) // first, because waiting for a missing reply would hang
	m.ack(uuid.New())
	notReady(m.reply(m.id))
	m.park("why", uuid.New())
	notReady(m.reply(m.id))
	notReady(m.call(messages.Raw(messages.UnsubscribeFromStream, nil)))
	notReady(m.call(messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: ptr("s"), ResolveLinkTos: ptr(false)})))
	require.Equal(m.t, messages.Pong, m.call(messages.Raw(messages.Ping, nil)).command)
}

func TestAServerThatShutsDownRefusesAcks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := run(t)
		n.group(t, usualGroup("s"))
		member := n.peer(t).connect("s", 10)
		rest := n.shutDown()
		member.refusesAllReads()
		rest()
		require.Equal(t, messages.SubscriptionDropped, member.reply(member.id).command)
		member.refusesAllReads()
	})
}

func TestAnElectedNodeRefusesReadsUntilItLeadsBefore2310(t *testing.T) {
	newer := Dialect2310()
	newer.TLS, newer.NoAnonymous = false, false
	for refuses, dialect := range map[bool]Dialect{true: {}, false: newer} {
		runClusterOf(t, 3, Config{Dialect: dialect}, func(t *testing.T, c *testCluster) {
			leader, others := c.roles()
			require.NoError(t, c.Kill(leader))
			p := c.to(c.nextElected(others))
			if refuses {
				(&memberPeer{p, messages.ID(uuid.New()), "s"}).refusesAllReads()
			} else {
				require.Equal(t, messages.ReadStreamEventsForwardCompleted, p.call(&messages.StreamRead{Stream: "s", Count: 1}).command)
			}
		})
	}
}

// nextElected waits until one of the nodes is elected and does not lead yet.
func (c *testCluster) nextElected(ids []int) int {
	for range 60_000 {
		for _, id := range ids {
			n, err := c.node(id)
			require.NoError(c.tb, err)
			if n.role.Load().state == quorum.PreMaster {
				return id
			}
		}
		time.Sleep(time.Millisecond)
	}
	require.FailNow(c.tb, "no node was elected")
	return -1
}
