package server

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

func TestSubscription(t *testing.T) {
	n := run(t)
	p, w := n.peer(t), n.peer(t)
	w.appended("other", core.ExpectAny, "z")
	id, confirmation := p.subscribe("s")
	require.EqualValues(t, -1, confirmation.GetLastEventNumber())
	require.Equal(t, n.core.Store.Tip().Commit, confirmation.GetLastCommitPosition())

	written := w.appended("s", core.ExpectAny, "ab")
	first, second := p.event(id), p.event(id)
	require.EqualValues(t, 0, first.Event.Number)
	require.EqualValues(t, 1, second.Event.Number)
	require.Equal(t, first.Commit, first.Prepare)
	require.Less(t, first.Commit, second.Commit)
	require.Equal(t, written.Commit, second.Commit)

	w.append("s", core.ExpectAny, "ab")      // a repeated write
	w.append("s", 7, "x")                    // a refused write
	w.appended("s", core.ExpectAny, "")      // a write without events
	w.metadata("s", `{"k":1}`)               // a write to another stream
	w.appended("other", core.ExpectAny, "y") // a write to another stream
	require.Equal(t, pb.OperationResult_Success, w.delete("s", core.ExpectAny, false).GetResult())
	p.quiet()

	own := p.send(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: events("c")})
	require.EqualValues(t, 2, p.event(id).Event.Number, "its own writes too, before or behind the answer")
	require.Equal(t, messages.WriteEventsCompleted, p.reply(own).command)

	a := p.ask(messages.UnsubscribeFromStream, 0, id, "")
	require.Equal(t, messages.SubscriptionDropped, a.command)
	require.Empty(t, a.body)
	w.appended("s", core.ExpectAny, "d")
	p.write(packageOf(messages.UnsubscribeFromStream, 0, id, "")) // gets no reply the second time
	p.send(messages.Raw(messages.UnsubscribeFromStream, nil))     // an unknown id gets no reply
	p.quiet()
}

func TestConfirmations(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	p.appended("s", core.ExpectNoStream, "abc")
	p.appended("soft", core.ExpectNoStream, "ab")
	p.delete("soft", core.ExpectAny, false)
	p.appended("hard", core.ExpectNoStream, "ab")
	p.delete("hard", core.ExpectAny, true)
	for stream, last := range map[string]int64{
		"s": 2, "none": -1, "soft": 1, "$$soft": 0, "hard": messages.DeletedNumber, "$$hard": messages.DeletedNumber,
	} {
		_, confirmation := p.subscribe(stream)
		require.Equal(t, last, confirmation.GetLastEventNumber(), stream)
	}
	old := n.raw(t) // a client with 32-bit numbers
	for _, stream := range []string{"hard", "$$hard"} {
		_, confirmation := old.subscribe(stream)
		require.Equal(t, messages.DeletedNumber32, confirmation.GetLastEventNumber())
	}
	for _, stream := range []string{"", "$all", "$x"} {
		a := p.call(messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: &stream}))
		require.Equal(t, messages.SubscriptionDropped, a.command, stream)
		require.Equal(t, "\x08\x01", string(a.body))
	}
}

// TestHardDeleteIsDelivered checks that the tombstone is delivered as an event with the largest number, and that the
// subscription stays.
func TestHardDeleteIsDelivered(t *testing.T) {
	n := run(t)
	p, old := n.peer(t), n.raw(t)
	p.appended("s", core.ExpectNoStream, "ab")
	id, _ := p.subscribe("s")
	oldID, _ := old.subscribe("s")
	position := p.delete("s", core.ExpectAny, true).GetCommitPosition()
	e := p.event(id)
	require.Equal(t, messages.DeletedNumber, e.Event.Number)
	require.Equal(t, "$streamDeleted", e.Event.Type)
	require.Zero(t, e.Event.ContentType)
	require.Empty(t, e.Event.Data)
	require.Equal(t, position, e.Commit)
	require.Equal(t, messages.DeletedNumber32, old.event(oldID).Event.Number)
	require.Equal(t, messages.SubscriptionDropped, p.ask(messages.UnsubscribeFromStream, 0, id, "").command)
}

func TestSubscriptionToAll(t *testing.T) {
	n := run(t)
	p, w := n.peer(t), n.peer(t)
	w.appended("before", core.ExpectAny, "z")
	id := p.send(messages.Raw(messages.SubscribeToStream, nil), "admin", "changeit")
	a := p.reply(id)
	require.Equal(t, messages.SubscriptionConfirmation, a.command)
	var confirmation pb.SubscriptionConfirmation
	a.into(t, &confirmation)
	require.Nil(t, confirmation.LastEventNumber)
	require.Equal(t, n.core.Store.Tip().Commit, confirmation.GetLastCommitPosition())
	w.appended("a", core.ExpectAny, "a")
	w.appended("a", core.ExpectAny, "") // no event
	w.appended("b", core.ExpectAny, "bc")
	w.delete("a", core.ExpectAny, false)
	w.delete("b", core.ExpectAny, true)
	for _, want := range []string{"0@a", "0@b", "1@b", "0@$$a", "9223372036854775807@b"} {
		e := p.event(id)
		require.Equal(t, want, fmt.Sprintf("%d@%s", e.Event.Number, e.Event.Stream))
	}
	p.quiet()
}

// TestNoEventIsLostBehindTheConfirmation subscribes while another client writes. The first event has to follow the
// number in the confirmation.
func TestNoEventIsLostBehindTheConfirmation(t *testing.T) {
	n := run(t)
	stop, stopped := make(chan struct{}), make(chan struct{})
	w := n.peer(t)
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stop:
				return
			default:
				w.call(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: []messages.NewEvent{{ID: uuid.New(), Type: "t"}}})
			}
		}
	}()
	for range 50 {
		p := n.peer(t)
		id, confirmation := p.subscribe("s")
		next := confirmation.GetLastEventNumber() + 1
		for range 5 {
			e := p.event(id)
			require.Equal(t, next, e.Event.Number)
			require.Greater(t, e.Commit, confirmation.GetLastCommitPosition())
			next++
		}
		require.NoError(t, p.conn.Close())
	}
	close(stop)
	<-stopped
}

// TestASlowSubscriberIsNotCut checks that a subscriber that does not read stays connected, however much is written, and
// gets all events in order when it reads again.
func TestASlowSubscriberIsNotCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count, size = 2000, 16 << 10 // three times as much as replies may have pending
		n := run(t)
		p, w := n.peer(t), n.peer(t)
		id, _ := p.subscribe("s")
		data := make([]byte, size)
		for range count / 10 {
			batch := make([]messages.NewEvent, 10)
			for i := range batch {
				batch[i] = messages.NewEvent{ID: uuid.New(), Type: "t", Data: data}
			}
			w.call(&messages.Append{Stream: "s", Expected: core.ExpectAny, Events: batch})
		}
		for i := range int64(count) {
			require.Equal(t, i, p.event(id).Event.Number)
		}
		p.quiet()
	})
}

// TestManySubscriptions makes 5,000 subscriptions on one connection, each with its own events.
func TestManySubscriptions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 5000
		n := run(t, memnet.WithBuffer(4<<20))
		p, w := n.peer(t), n.peer(t)
		goroutines := runtime.NumGoroutine()
		streams := make(map[messages.ID]string)
		for i := range count {
			stream := fmt.Sprintf("s-%d", i%500) // ten subscriptions to each stream
			id, _ := p.subscribe(stream)
			streams[id] = stream
		}
		require.LessOrEqual(t, runtime.NumGoroutine(), goroutines+2)
		for i := range 500 {
			w.appended(fmt.Sprintf("s-%d", i), core.ExpectAny, "a")
		}
		seen := make(map[messages.ID]bool)
		for range count {
			a := p.next()
			var e messages.ResolvedEvent
			require.NoError(t, messages.DecodeAppeared(a.body, nil, &e))
			require.Equal(t, streams[a.id], e.Event.Stream)
			require.False(t, seen[a.id])
			seen[a.id] = true
		}
		p.quiet()
		require.NoError(t, p.conn.Close())
	})
}

// TestFairness checks that a subscription with many events does not delay the others.
func TestFairness(t *testing.T) {
	n := run(t)
	p, w := n.peer(t), n.peer(t)
	much, _ := p.subscribe("much")
	little, _ := p.subscribe("little")
	data := make([]byte, 8<<10)
	for range 500 {
		w.call(&messages.Append{Stream: "much", Expected: core.ExpectAny, Events: []messages.NewEvent{{ID: uuid.New(), Type: "t", Data: data}}})
	}
	w.appended("little", core.ExpectAny, "a")
	before := 0
	for {
		a := p.next()
		if a.id == little {
			break
		}
		require.Equal(t, much, a.id)
		before++
	}
	require.Less(t, before, 450)
}

// linkTo writes links with these data.
func (p *peer) linkTo(links string, data ...string) {
	p.t.Helper()
	var made []messages.NewEvent
	for _, target := range data {
		made = append(made, messages.NewEvent{ID: uuid.New(), Type: core.TypeLink, Data: []byte(target)})
	}
	a := p.call(&messages.Append{Stream: links, Expected: core.ExpectAny, Events: made}, "admin", "changeit")
	var m messages.AppendCompleted
	require.NoError(p.t, m.Decode(a.body))
	require.Equal(p.t, messages.Success, m.Result, m.Message)
}

// TestLinksAreResolved checks subscriptions with resolved links, to a stream and to all streams. Without a target, the
// link comes alone. The right to read the target is not needed.
func TestLinksAreResolved(t *testing.T) {
	n := run(t)
	p, w := n.peer(t), n.peer(t)
	w.appended("target", core.ExpectNoStream, "ab")
	w.appended("soft", core.ExpectNoStream, "a")
	w.delete("soft", core.ExpectAny, false)
	w.appended("hard", core.ExpectNoStream, "a")
	w.delete("hard", core.ExpectAny, true)
	w.call(&messages.Append{Stream: "$secret", Expected: core.ExpectAny, Events: events("s")}, "admin", "changeit")
	plain, _ := p.subscribe("links")
	resolving, _ := p.subscribeTo("links", true)
	all, _ := p.subscribeTo("", true, "admin", "changeit")
	links := []string{"1@target", "-1@target", "7@target", "0@soft", "0@hard", "0@$secret", "0@none", "nonsense", "-2@target", "0@links"}
	w.linkTo("links", links...)
	want := []string{"1@target", "1@target", "", "", "", "0@$secret", "", "", "", "0@links"}
	for i, link := range links {
		e := p.event(plain)
		require.True(t, e.HasEvent)
		require.False(t, e.HasLink)
		require.Equal(t, link, string(e.Event.Data))
		for _, id := range []messages.ID{resolving, all} {
			r := p.event(id)
			require.True(t, r.HasLink, link)
			require.Equal(t, e.Event, r.Link)
			require.Equal(t, want[i] != "", r.HasEvent, link)
			if r.HasEvent {
				require.Equal(t, want[i], fmt.Sprintf("%d@%s", r.Event.Number, r.Event.Stream))
			}
			require.Equal(t, [2]int64{e.Commit, e.Prepare}, [2]int64{r.Commit, r.Prepare}, "of the link")
		}
	}
	w.appended("links", core.ExpectAny, "a") // not a link
	for _, id := range []messages.ID{plain, resolving, all} {
		e := p.event(id)
		require.True(t, e.HasEvent)
		require.False(t, e.HasLink)
	}
	p.quiet()
}

// TestBothOrdersOfAnOwnWrite checks that a client that subscribes and writes on one connection gets the event sometimes
// before and sometimes after the reply, as on a real server. The confirmation is always first.
func TestBothOrdersOfAnOwnWrite(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	sub, _ := p.subscribe("s")
	before, behind := 0, 0
	for range 100 {
		p.write(frame(t, p.id(), &messages.Append{Stream: "s", Expected: core.ExpectAny, Events: []messages.NewEvent{{ID: uuid.New(), Type: "t"}}}))
		first, second := p.next(), p.next()
		if first.id == sub {
			before++
		} else {
			behind++
		}
		require.ElementsMatch(t, []messages.Command{messages.StreamEventAppeared, messages.WriteEventsCompleted},
			[]messages.Command{first.command, second.command})
	}
	require.Greater(t, before, 20)
	require.Greater(t, behind, 20)
	// A write, a subscription and a write in one segment.
	for range 100 {
		var b []byte
		event := []messages.NewEvent{{ID: uuid.New(), Type: "t"}}
		b = append(b, frame(t, p.id(), &messages.Append{Stream: "t", Expected: core.ExpectAny, Events: event})...)
		id := p.id()
		b = append(b, frame(t, id, messages.Raw(messages.SubscribeToStream, []byte("\x0a\x01t")))...)
		event = []messages.NewEvent{{ID: uuid.New(), Type: "t"}}
		b = append(b, frame(t, p.id(), &messages.Append{Stream: "t", Expected: core.ExpectAny, Events: event})...)
		p.write(b)
		require.Equal(t, messages.SubscriptionConfirmation, p.reply(id).command)
	}
}
