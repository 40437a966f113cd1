package client_test

import (
	"context"
	"fmt"
	"iter"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
)

// The loop can make calls although only one call may be in flight and pages are prefetched. With the option Borrowed,
// the pages do not overwrite each other.
func TestPrefetchedPagesDoNotBlockOtherCalls(t *testing.T) {
	const n = 23
	for _, options := range [][]eventstore.ReadOption{
		{eventstore.PageSize(2)},
		{eventstore.PageSize(2), eventstore.Borrowed()},
		{eventstore.PageSize(2), eventstore.Borrowed(), eventstore.Limit(n)},
		{eventstore.PageSize(500)},
	} {
		c := numberedStream(t, n, eventstore.WithMaxInFlight(1))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		next := 0
		for e, err := range c.ReadStream(ctx, "stream", eventstore.Start, options...) {
			require.NoError(t, err)
			_, err = c.Append(ctx, "other", eventstore.Any, []eventstore.EventData{{Type: "seen"}})
			require.NoError(t, err)
			require.EqualValues(t, next, e.Event.Number)
			require.Equal(t, fmt.Sprint(next), string(e.Event.Data))
			next++
		}
		require.Equal(t, n, next)
		for e, err := range c.ReadStream(ctx, "stream", eventstore.Start, options...) {
			require.NoError(t, err)
			if e.Event.Number == 7 { // a prefetched page is not used
				break
			}
		}
		require.NoError(t, c.Shutdown(ctx))
	}
}

// A caller that stops within the first page has caused a single request.
func TestShortReadsRequestNoFurtherPages(t *testing.T) {
	var asked atomic.Int64
	network := scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
		for {
			f, err := p.Reader.Next()
			if err != nil {
				return
			}
			var request messages.StreamRead
			if request.Decode(f.Body, nil) != nil {
				return
			}
			asked.Add(1)
			var page []byte
			for i := range int64(request.Count) {
				r := messages.EventRecord{Stream: "stream", Type: "numbered", Number: request.From + i}
				page = messages.AppendIndexed(page, 1, r.AppendTo(nil), nil)
			}
			page = (&messages.StreamPage{Next: request.From + int64(request.Count), Last: 1 << 40}).AppendTo(page)
			reply, err := messages.AppendFrame(nil, f.ID, nil, messages.Raw(messages.ReadStreamEventsForwardCompleted, page))
			if err == nil {
				_, err = p.Conn.Write(reply)
			}
			if err != nil {
				return
			}
		}
	}))
	c, err := eventstore.Connect(t.Context(), "tcp://"+scripted.Addr, eventstore.WithDialer(network.Dial))
	require.NoError(t, err)
	defer func() { _ = c.Close() }()
	for _, r := range []struct{ last, requests int64 }{{last: 9, requests: 1}, {last: 10, requests: 3}, {last: 39, requests: 5}} {
		asked.Store(0)
		for e, err := range c.ReadStream(t.Context(), "stream", eventstore.Start, eventstore.PageSize(10)) {
			require.NoError(t, err)
			if e.Event.Number == r.last {
				break
			}
		}
		require.NoError(t, c.Close(), "Close does not wait for prefetched pages")
		require.LessOrEqual(t, asked.Load(), r.requests)
		c, err = eventstore.Connect(t.Context(), "tcp://"+scripted.Addr, eventstore.WithDialer(network.Dial))
		require.NoError(t, err)
	}
}

// When the context ends, the next step of the loop returns its error, although the next pages may have arrived.
func TestPrefetchEndsWithTheContext(t *testing.T) {
	c := numberedStream(t, 40)
	for _, last := range []int{3, 13} { // in the first page that has a prefetched one behind it, and in a later one
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		n := 0
		var failed error
		for e, err := range c.ReadStream(ctx, "stream", eventstore.Start, eventstore.PageSize(2)) {
			if failed = err; err != nil {
				break
			}
			require.EqualValues(t, n, e.Event.Number)
			if n++; e.Event.Number == int64(last) {
				cancel()
			}
		}
		require.Equal(t, last+1, n)
		require.ErrorIs(t, failed, context.Canceled)
	}
}

// Events are decoded one by one. A sequence returns the events before a malformed one, and then the error. ReadPage
// returns only the error.
func TestAMalformedEventEndsASequence(t *testing.T) {
	good := (&messages.EventRecord{Stream: "stream", Type: "numbered"}).AppendTo(nil)
	bad := []byte{3<<3 | 2, 1, 'x'} // an event id of one byte
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			var body []byte
			if f.Command == messages.ReadAllEventsForward {
				page := messages.AllPage{NextCommit: 9, NextPrepare: 9}
				body = messages.AppendResolved(page.AppendHead(nil), 3, good, nil, 1, 1)
				body = page.AppendTo(messages.AppendResolved(body, 3, bad, nil, 2, 2))
			} else {
				body = messages.AppendIndexed(messages.AppendIndexed(nil, 1, good, nil), 1, bad, nil)
				body = (&messages.StreamPage{EndOfStream: true}).AppendTo(body)
			}
			p.SendRequest(f.ID, messages.Raw(f.Command+1, body))
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		malformed := func(err error) {
			t.Helper()
			require.ErrorIs(t, err, eventstore.ErrProtocol)
			var op *eventstore.OpError
			require.ErrorAs(t, err, &op)
			require.Equal(t, "read", op.Op)
			require.Equal(t, scripted.Addr, op.Addr)
		}
		for _, read := range []iter.Seq2[eventstore.ResolvedEvent, error]{
			c.ReadStream(t.Context(), "stream", eventstore.Start),
			c.ReadStream(t.Context(), "stream", eventstore.Start, eventstore.Borrowed()),
			c.ReadAll(t.Context(), eventstore.Start),
			c.ReadAll(t.Context(), eventstore.Start, eventstore.Borrowed()),
		} {
			steps := 0
			for e, err := range read {
				if steps++; steps == 1 {
					require.NoError(t, err)
					require.Equal(t, "stream", e.Event.Stream)
					continue
				}
				malformed(err)
			}
			require.Equal(t, 2, steps)
		}
		slice, err := c.ReadPage(t.Context(), "stream", eventstore.Start, 2)
		malformed(err)
		require.Empty(t, slice.Events)
		all, err := c.ReadPage(t.Context(), eventstore.AllStreams, eventstore.Start, 2)
		malformed(err)
		require.Empty(t, all.Events)
	})
}

func TestMalformedReplies(t *testing.T) {
	tests := map[string]messages.Request{
		"of another kind":     messages.Raw(messages.ReadEventCompleted, nil),
		"not decodable":       messages.Raw(messages.ReadStreamEventsForwardCompleted, []byte{0xff}),
		"more than was asked": messages.Raw(messages.ReadStreamEventsForwardCompleted, []byte{0x0a, 0, 0x0a, 0, 0x0a, 0}),
		"of an unknown kind":  messages.Raw(messages.ReadStreamEventsForwardCompleted, []byte{0x10, 9}),
		"leading nowhere":     messages.Raw(messages.ReadStreamEventsForwardCompleted, (&messages.StreamPage{Next: 0}).AppendTo(nil)),
	}
	for name, reply := range tests {
		t.Run(name, func(t *testing.T) {
			play(t, func(p *scripted.Peer) {
				alive(p, func(f messages.Frame) bool {
					p.SendRequest(f.ID, reply)
					return true
				})
			}, func(t *testing.T, c *eventstore.Client) {
				for _, err := range c.ReadStream(t.Context(), "s", eventstore.Start, eventstore.PageSize(2)) {
					require.ErrorIs(t, err, eventstore.ErrProtocol)
					require.False(t, eventstore.Retryable(err))
					return
				}
				t.Fatal("no error")
			})
		})
	}
}

// A server may return any number of empty pages. The loop continues until its context ends.
func TestEndlessPagesEndWithTheContext(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	pages := 0
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			var read messages.StreamRead
			require.NoError(t, read.Decode(f.Body, nil))
			if pages++; pages == 5000 {
				cancel()
				return true
			}
			page := messages.StreamPage{Next: read.From + 1, Last: read.From + 1000}
			p.SendRequest(f.ID, messages.Raw(messages.ReadStreamEventsForwardCompleted, page.AppendTo(nil)))
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		for e, err := range c.ReadStream(ctx, "s", eventstore.Start) {
			require.ErrorIs(t, err, context.Canceled, "%v", e)
		}
		require.Equal(t, 5000, pages)
	})
}

// A page of a stream that is not the end and does not advance fails ReadStream, which would loop forever. ReadPage and
// Pager return it, because their callers decide whether to read again.
func TestOnlyReadStreamFailsOnAPageThatDoesNotAdvance(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			page := messages.StreamPage{Next: 5, Last: 9}
			p.SendRequest(f.ID, messages.Raw(messages.ReadStreamEventsForwardCompleted, page.AppendTo(nil)))
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		from := eventstore.At(5)
		var err error
		for _, err = range c.ReadStream(t.Context(), "s", from) {
			require.Error(t, err)
		}
		require.ErrorIs(t, err, eventstore.ErrProtocol)

		page, err := c.ReadPage(t.Context(), "s", from, 10)
		require.NoError(t, err)
		require.Equal(t, from, page.Next)
		require.False(t, page.End)

		pager := private.NewPager(c, "s", 0)
		defer pager.Close()
		page, err = pager.Read(t.Context(), from)
		require.NoError(t, err)
		require.Equal(t, from, page.Next)
		require.False(t, page.End)
	})
}
