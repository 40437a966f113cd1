package tcp

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// TestTransactionIsDelivered checks that its events are delivered in order at the position of the commit, and that a
// write may end between them.
func TestTransactionIsDelivered(t *testing.T) {
	m := store.NewMemory(100)
	event := func(stream string, number, commit, prepare, end int64, size int) {
		e := messages.EventRecord{Stream: stream, Number: number, Data: make([]byte, size)}
		require.NoError(t, m.Stage(end, store.Record{Stream: stream, Number: number, Commit: commit, Prepare: prepare, Encoded: e.AppendTo(nil)}))
	}
	pending := func(at, end int64) {
		require.NoError(t, m.Stage(end, store.Record{Kind: store.Pending, Commit: at, Prepare: at}))
	}
	c := &session{server: &Server{dialect: new(core.Rules)}, out: newOutput(core.Generation41)}
	c.version.Store(1)
	deliver := func(sub *subscription) (positions []store.Position) {
		tip := m.Tip()
		var b batch
		_, err := c.deliver(sub, core.View{Store: m, At: tip.Commit, End: tip.End}, &b)
		require.NoError(t, err)
		for rest := b.events; len(rest) > 0; {
			size := 4 + int(binary.LittleEndian.Uint32(rest))
			f, err := messages.ParseFrame(rest[4:size])
			require.NoError(t, err)
			var e messages.ResolvedEvent
			require.NoError(t, messages.DecodeAppeared(f.Body, nil, &e))
			positions = append(positions, store.Position{Commit: e.Commit, Prepare: e.Prepare})
			rest = rest[size:]
		}
		return positions
	}
	all, one := &subscription{session: c}, &subscription{session: c, stream: "tx"}
	pending(100, 110)
	pending(110, 120)
	event("between", 0, 120, 120, 130, 0)
	pending(130, 140)
	require.NoError(t, m.Commit())
	require.Equal(t, []store.Position{{Commit: 120, Prepare: 120}}, deliver(all))
	require.Empty(t, deliver(one))
	event("tx", 0, 140, 110, 150, deliverLimitPerSubscription)
	event("tx", 1, 140, 130, 150, deliverLimitPerSubscription)
	event("after", 0, 150, 150, 160, 0)
	require.NoError(t, m.Commit())
	require.Equal(t, []store.Position{{Commit: 140, Prepare: 110}}, deliver(all))
	require.Equal(t, []store.Position{{Commit: 140, Prepare: 130}}, deliver(all))
	require.Equal(t, []store.Position{{Commit: 150, Prepare: 150}}, deliver(all))
	require.Empty(t, deliver(all))
	require.Equal(t, []store.Position{{Commit: 140, Prepare: 110}}, deliver(one))
	require.Equal(t, []store.Position{{Commit: 140, Prepare: 130}}, deliver(one))
	require.Empty(t, deliver(one))
}

// Each write looked at all subscriptions with events, although it carries the events of a few.
func TestAWriteLooksOnlyAtTheSubscriptionsThatItCarries(t *testing.T) {
	m := store.NewMemory(100)
	for number := range int64(2) {
		e := messages.EventRecord{Stream: "s", Number: number, Data: make([]byte, deliverLimitPerSubscription)}
		at := 100 + 10*number
		require.NoError(t, m.Stage(at+10, store.Record{Stream: "s", Number: number, Commit: at, Prepare: at, Encoded: e.AppendTo(nil)}))
	}
	require.NoError(t, m.Commit())
	looks := 0
	view := func() core.View {
		looks++
		return core.View{Store: m, At: m.Tip().Commit, End: m.Tip().End}
	}
	c := &session{server: &Server{dialect: new(core.Rules)}, out: newOutput(core.Generation41)}
	subs := make([]subscription, 50)
	for i := range subs {
		subs[i] = subscription{session: c, stream: "s", live: true}
		c.out.markDirty(&subs[i])
	}
	subs[7].unsubscribed = true
	var b batch
	for c.out.takeBatch(&b) {
		b.events = b.events[:0]
		require.NoError(t, c.deliverAll(&b, view))
		require.LessOrEqual(t, subs[0].number-subs[len(subs)-1].number, int64(1), "the subscriptions take turns")
	}
	require.Equal(t, 2*(len(subs)-1), looks, "one look for each event")
	require.Zero(t, subs[7].number)
	require.EqualValues(t, 2, subs[len(subs)-1].number)
}

// The confirmation of such a subscription is in the next write, so its events must not be in this one.
func TestAWriteOmitsSubscriptionsQueuedAfterItsStart(t *testing.T) {
	c := &session{server: &Server{dialect: new(core.Rules)}, out: newOutput(core.Generation41)}
	early, late := &subscription{stream: "s", number: noNumber, live: true}, &subscription{stream: "s", number: noNumber, live: true}
	c.out.markDirty(early)
	var b batch
	require.True(t, c.out.takeBatch(&b))
	c.out.markDirty(late)
	require.NoError(t, c.deliverAll(&b, func() core.View { return core.View{} }))
	require.False(t, early.dirty)
	require.True(t, late.dirty)
}
