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
	"github.com/goeventstore/eventstore/server/internal/core"
)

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

// TestASlowSubscriberIsNotDisconnected checks that a subscriber that does not read stays connected, however much is
// written, and gets all events in order when it reads again.
func TestASlowSubscriberIsNotDisconnected(t *testing.T) {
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
