package server

import (
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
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
	notReady(m.call(messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: new("s"), ResolveLinkTos: new(false)})))
	require.Equal(m.t, messages.Pong, m.call(messages.Raw(messages.Ping, nil)).command)
}

func TestAServerThatShutsDownRejectsAcks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := run(t)
		n.group(t, usualGroup("s"))
		member := n.peer(t).connect("s", 10)
		rest := (*host)(n.Server).ShutDown()
		member.refusesAllReads()
		rest()
		require.Equal(t, messages.SubscriptionDropped, member.reply(member.id).command)
		member.refusesAllReads()
	})
}
