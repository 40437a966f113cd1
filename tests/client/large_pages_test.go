package client_test

import (
	"encoding/binary"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
)

// largeEvents plays a server with a stream of large events. Like a real one, it closes the connection in the middle of
// a page if more than 10 MiB wait to be sent.
type largeEvents struct {
	events, size int64

	asked       []int64 // the count of each request
	connections int
}

const maxPending = 10 << 20

func (l *largeEvents) serve(p *scripted.Peer) {
	l.connections = p.Number
	alive(p, func(f messages.Frame) bool {
		var m messages.StreamRead
		if f.Command != messages.ReadStreamEventsForward || m.Decode(f.Body, nil) != nil {
			return false
		}
		l.asked = append(l.asked, int64(m.Count))
		next := min(m.From+int64(m.Count), l.events)
		if size := (next - m.From) * l.size; size > maxPending {
			cut(p, f, size)
			return false
		}
		var body []byte
		record := messages.EventRecord{Stream: "s", ID: uuid.New(), Type: "t", Data: make([]byte, l.size)}
		for record.Number = m.From; record.Number < next; record.Number++ {
			body = messages.AppendIndexed(body, 1, record.AppendTo(nil), nil)
		}
		body = (&messages.StreamPage{Next: next, Last: l.events - 1, EndOfStream: next == l.events}).AppendTo(body)
		p.SendRequest(f.ID, messages.Raw(f.Command+1, body))
		return true
	})
}

// cut sends the beginning of a reply of the given size.
func cut(p *scripted.Peer, f messages.Frame, size int64) {
	b, _ := messages.AppendFrame(nil, f.ID, nil, messages.Raw(f.Command+1, make([]byte, 1000)))
	binary.LittleEndian.PutUint32(b, uint32(size))
	_, _ = p.Conn.Write(b)
}

// A page of 500 events is larger than what a server lets wait. The first page of an unknown category is small, and the
// next ones have as many events as the server can send. So the client loses no connection. It remembers the size for the
// next stream of the category.
func TestPagesOfLargeEventsAreLimited(t *testing.T) {
	stream := &largeEvents{events: testenv.ByLane[int64](140, 700), size: 200 << 10}
	play(t, stream.serve, func(t *testing.T, c *eventstore.Client) {
		for _, name := range []string{"large-1", "large-2"} {
			var n int64
			for e, err := range c.ReadStream(t.Context(), name, eventstore.Start) {
				require.NoError(t, err)
				require.Equal(t, n, e.Event.Number)
				n++
			}
			require.Equal(t, stream.events, n)
		}
		require.Equal(t, 1, stream.connections)
		require.EqualValues(t, 40, stream.asked[0])
		for _, count := range stream.asked[1:] {
			require.LessOrEqual(t, count*stream.size, int64(4<<20))
			require.Greater(t, count*stream.size, int64(3<<20))
		}
	})
}

// A page that arrives but is large limits the next one.
func TestNextCountAfterALargePage(t *testing.T) {
	stream := &largeEvents{events: 700, size: 30 << 10}
	play(t, stream.serve, func(t *testing.T, c *eventstore.Client) {
		page, err := c.ReadPage(t.Context(), "s", eventstore.Start, 300)
		require.NoError(t, err)
		require.Len(t, page.Events, 300)
		require.InDelta(t, (4<<20)/(30<<10), page.NextCount, 2)
	})
}

// The connection ends inside the reply to one of several reads. Only this read requests fewer events.
func TestOnlyTheReadWhoseReplyWasCutIsHalved(t *testing.T) {
	var asked []int32
	play(t, func(p *scripted.Peer) {
		for range 2 {
			f := p.Want(messages.ReadStreamEventsForward)
			var m messages.StreamRead
			require.NoError(t, m.Decode(f.Body, nil))
			asked = append(asked, m.Count)
			switch {
			case p.Number > 1:
				p.SendRequest(f.ID, messages.Raw(f.Command+1, (&messages.StreamPage{EndOfStream: true}).AppendTo(nil)))
			case m.Count == 100:
				cut(p, f, 2000)
				return
			}
		}
		scripted.Drain(p)
	}, func(t *testing.T, c *eventstore.Client) {
		var group sync.WaitGroup
		for _, count := range []int{90, 100} {
			group.Go(func() {
				_, err := c.ReadPage(t.Context(), "s", eventstore.Start, count)
				require.NoError(t, err)
			})
			synctest.Wait()
		}
		group.Wait()
		require.Equal(t, []int32{90, 100, 90, 50}, asked)
	})
}
