package client_test

import (
	"context"
	"encoding/binary"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// heavy is a stream of large events. A page with more than most of them is larger than a frame. The events from the
// number light on are small.
type heavy struct {
	events, most int
	light        int64
	asked        []int // the count of each request
}

var heavyID = uuid.New()

// page replies to a read. It returns false if the page was too large, so that the connection is lost.
func (h *heavy) page(p *scripted.Peer, f messages.Frame) bool {
	var from, count int64
	var body []byte
	switch f.Command {
	case messages.ReadStreamEventsForward:
		var m messages.StreamRead
		if m.Decode(f.Body, nil) != nil {
			return false
		}
		from, count = m.From, int64(m.Count)
	case messages.ReadEvent: // the check of the history
		var m messages.EventRead
		if m.Decode(f.Body, nil) != nil {
			return false
		}
		record := messages.EventRecord{Stream: "s", ID: heavyID, Type: "t", Number: m.Number}
		p.SendRequest(f.ID, messages.Raw(f.Command+1, messages.AppendEventRead(nil, messages.ReadEventSuccess, record.AppendTo(nil), nil, "")))
		return true
	case messages.ReadAllEventsForward:
		var m messages.AllRead
		if m.Decode(f.Body) != nil {
			return false
		}
		from, count = m.Commit, int64(m.Count)
	case messages.FilteredReadAllEventsForward:
		var m pb.FilteredReadAllEvents
		if (messages.Reply{Body: f.Body}).Unmarshal(&m) != nil {
			return false
		}
		from, count = m.GetCommitPosition(), int64(m.GetMaxCount())
	default:
		p.Send(messages.BadRequest, f.ID, "not in this play")
		return true
	}
	h.asked = append(h.asked, int(count))
	if min(count, int64(h.events)-from) > int64(h.most) && from < h.light {
		oversize(p, f.Command+1, f.ID)
		return false
	}
	next := min(from+count, int64(h.events))
	record := messages.EventRecord{Stream: "s", ID: heavyID, Type: "t"}
	end := next == int64(h.events)
	if f.Command == messages.ReadStreamEventsForward {
		for record.Number = from; record.Number < next; record.Number++ {
			body = messages.AppendIndexed(body, 1, record.AppendTo(nil), nil)
		}
		body = (&messages.StreamPage{Next: next, Last: int64(h.events) - 1, EndOfStream: end}).AppendTo(body)
	} else {
		page := messages.AllPage{Commit: from, Prepare: from, NextCommit: next, NextPrepare: next}
		body = page.AppendHead(body)
		for record.Number = from; record.Number < next; record.Number++ {
			body = messages.AppendResolved(body, 3, record.AppendTo(nil), nil, record.Number, record.Number)
		}
		body = page.AppendTo(body)
		if end && f.Command == messages.FilteredReadAllEventsForward {
			body = append(body, 6<<3, 1)
		}
	}
	p.SendRequest(f.ID, messages.Raw(f.Command+1, body))
	return true
}

func (h *heavy) serve(p *scripted.Peer) {
	alive(p, func(f messages.Frame) bool { return h.page(p, f) })
}

// A page of 500 events is larger than a frame. The server sends it, and the connection is lost. The client requests
// half as many events until the page fits. After three such losses, the window has room for 32 events.
func TestPageLargerThanAFrameIsHalved(t *testing.T) {
	for name, read := range map[string]func(t *testing.T, c *eventstore.Client) []int64{
		"a stream": func(t *testing.T, c *eventstore.Client) (numbers []int64) {
			for e, err := range c.ReadStream(t.Context(), "s", eventstore.Start, eventstore.PageSize(500)) {
				require.NoError(t, err)
				numbers = append(numbers, e.Event.Number)
			}
			return numbers
		},
		"borrowed": func(t *testing.T, c *eventstore.Client) (numbers []int64) {
			for e, err := range c.ReadStream(t.Context(), "s", eventstore.Start, eventstore.Borrowed(), eventstore.PageSize(500)) {
				require.NoError(t, err)
				numbers = append(numbers, e.Event.Number)
			}
			return numbers
		},
		"all": func(t *testing.T, c *eventstore.Client) (numbers []int64) {
			for e, err := range c.ReadAll(t.Context(), eventstore.Start, eventstore.PageSize(500)) {
				require.NoError(t, err)
				numbers = append(numbers, e.Event.Number)
			}
			return numbers
		},
		"all, filtered by the server": func(t *testing.T, c *eventstore.Client) (numbers []int64) {
			for e, err := range c.ReadAll(t.Context(), eventstore.Start, eventstore.StreamPrefix("s"), eventstore.PageSize(500)) {
				require.NoError(t, err)
				numbers = append(numbers, e.Event.Number)
			}
			return numbers
		},
	} {
		t.Run(name, func(t *testing.T) {
			stream := &heavy{events: 3000, most: 70, light: 200}
			play(t, stream.serve, func(t *testing.T, c *eventstore.Client) {
				numbers := read(t, c)
				require.Len(t, numbers, 3000)
				for i, n := range numbers {
					require.EqualValues(t, i, n)
				}
				require.Equal(t, []int{500, 250, 125, 62, 32, 32, 32}, stream.asked[:7])
				require.EqualValues(t, 3, c.Stats().Reconnects)
			})
		})
	}
}

// A loop that uses Page.NextCount does not lose a connection for each page.
func TestAPageSaysHowManyEventsToRequestNext(t *testing.T) {
	stream := &heavy{events: 3000, most: 70, light: 3000}
	play(t, stream.serve, func(t *testing.T, c *eventstore.Client) {
		slice, err := c.ReadPage(t.Context(), "s", eventstore.Start, 500)
		require.NoError(t, err)
		require.Len(t, slice.Events, 62)
		require.Equal(t, 32, slice.NextCount)
		require.Equal(t, eventstore.At(62), slice.Next)
		require.False(t, slice.End)
		all, err := c.ReadPage(t.Context(), eventstore.AllStreams, eventstore.Start, 100)
		require.NoError(t, err)
		require.Len(t, all.Events, 50)
		require.Equal(t, 32, all.NextCount)
	})
}

// Several reads are in flight, and the reply to one is too large. The header of the frame shows which one. Only this
// read requests fewer events, and the others are repeated unchanged.
func TestOnlyTheReadThatWasTooLargeIsHalved(t *testing.T) {
	var asked []int32
	play(t, func(p *scripted.Peer) {
		var large messages.ID
		for range 3 {
			f := p.Next()
			if f.Command != messages.ReadStreamEventsForward {
				if p.Number > 1 {
					stored(p, f.ID)
				}
				continue
			}
			var m messages.StreamRead
			require.NoError(t, m.Decode(f.Body, nil))
			asked = append(asked, m.Count)
			switch {
			case p.Number > 1:
				p.SendRequest(f.ID, messages.Raw(f.Command+1, (&messages.StreamPage{EndOfStream: true}).AppendTo(nil)))
			case m.Count == 100:
				large = f.ID
			}
		}
		if p.Number == 1 {
			oversize(p, messages.ReadStreamEventsForwardCompleted, large)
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
		group.Go(func() {
			_, err := c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
			require.NoError(t, err)
		})
		group.Wait()
		require.Equal(t, []int32{90, 100, 90, 50}, asked)
	})
}

// The connection ends after the length of the frame, so that the client cannot know which reply was too large. All
// pages in flight are halved.
func TestOversizeFrameWithoutHeaderHalvesAllPages(t *testing.T) {
	var asked []int32
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			var m messages.StreamRead
			require.NoError(t, m.Decode(f.Body, nil))
			asked = append(asked, m.Count)
			if p.Number == 1 {
				_, _ = p.Conn.Write([]byte{1, 0, 0, 4})
				return false
			}
			p.SendRequest(f.ID, messages.Raw(f.Command+1, (&messages.StreamPage{EndOfStream: true}).AppendTo(nil)))
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		_, err := c.ReadPage(t.Context(), "s", eventstore.Start, 10)
		require.NoError(t, err)
		require.Equal(t, []int32{10, 5}, asked)
	})
}

// If a single event is larger than a frame, the operation fails. It must not reconnect forever.
func TestASingleEventLargerThanAFrameIsAnError(t *testing.T) {
	var connections atomic.Int64
	play(t, func(p *scripted.Peer) {
		connections.Store(int64(p.Number))
		alive(p, func(f messages.Frame) bool {
			oversize(p, f.Command+1, f.ID)
			return false
		})
	}, func(t *testing.T, c *eventstore.Client) {
		reads := map[string]func() error{
			"ReadPage": func() error { _, err := c.ReadPage(t.Context(), "s", eventstore.Start, 4); return err },
			"ReadStream": func() (last error) {
				for _, err := range c.ReadStream(t.Context(), "s", eventstore.Start, eventstore.PageSize(4)) {
					last = err
				}
				return last
			},
			"ReadPage of $all": func() error {
				_, err := c.ReadPage(t.Context(), eventstore.AllStreams, eventstore.Start, 4)
				return err
			},
			"ReadEvent": func() error { _, err := c.ReadEvent(t.Context(), "s", eventstore.Start); return err },
			"Open": func() error {
				x, err := private.Session(c).Open(t.Context(), subscribe, window)
				require.NoError(t, err)
				_, err = x.Recv(t.Context())
				return err
			},
			"Append": func() error {
				_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
				require.True(t, eventstore.MaybeApplied(err))
				return err
			},
		}
		for name, read := range reads {
			before := connections.Load()
			err := read()
			require.ErrorIs(t, err, eventstore.ErrTooLarge, name)
			require.ErrorContains(t, err, "announces 67108865 bytes", name)
			require.False(t, eventstore.Retryable(err), name)
			require.LessOrEqual(t, connections.Load()-before, int64(4), name)
		}
	})
}

// On a slow connection, pages of 500 events time out, and those of 125 do not. After the first timeout, the request may
// just have been lost. From the second one on, the page is halved. If the server sends nothing at all, the page keeps
// its size.
func TestPageThatTimesOutIsHalved(t *testing.T) {
	var asked []int32
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			var m messages.StreamRead
			require.NoError(t, m.Decode(f.Body, nil))
			asked = append(asked, m.Count)
			if m.Count > 125 {
				for range 5 { // something comes, if only for others
					time.Sleep(time.Second)
					p.Send(messages.StreamEventAppeared, messages.ID{}, string(make([]byte, 4<<10)))
				}
			} else {
				p.SendRequest(f.ID, messages.Raw(f.Command+1, (&messages.StreamPage{EndOfStream: true}).AppendTo(nil)))
			}
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		begun := time.Now()
		slice, err := c.ReadPage(t.Context(), "s", eventstore.Start, 500)
		require.NoError(t, err)
		require.Equal(t, 125, slice.NextCount)
		require.Equal(t, []int32{500, 500, 250, 125}, asked)
		require.Equal(t, 21*time.Second, time.Since(begun))
	})
	asked = nil
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			var m messages.StreamRead
			require.NoError(t, m.Decode(f.Body, nil))
			asked = append(asked, m.Count)
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		_, err := c.ReadPage(ctx, "s", eventstore.Start, 500)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, []int32{500, 500, 500}, asked)
	})
}

// Like a real server, the embedded server closes the connection when a page is larger than a frame. The client then
// halves the page.
func TestPagesOfTheEmbeddedServerLargerThanAFrame(t *testing.T) {
	testenv.FullLaneOnly(t) // TestPageLargerThanAFrameIsHalved has the same with a scripted server
	for name, read := range map[string]func(ctx context.Context, c *eventstore.Client) iter.Seq2[eventstore.ResolvedEvent, error]{
		"forward": func(ctx context.Context, c *eventstore.Client) iter.Seq2[eventstore.ResolvedEvent, error] {
			return c.ReadStream(ctx, "s", eventstore.Start)
		},
		"backward": func(ctx context.Context, c *eventstore.Client) iter.Seq2[eventstore.ResolvedEvent, error] {
			return c.ReadStream(ctx, "s", eventstore.End, eventstore.Backward(), eventstore.PageSize(6))
		},
		"all": func(ctx context.Context, c *eventstore.Client) iter.Seq2[eventstore.ResolvedEvent, error] {
			return c.ReadAll(ctx, eventstore.Start, eventstore.PageSize(15))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := embedded(t)
				for range 6 { // of which four fit a frame
					_, err := c.Append(t.Context(), "s", eventstore.Any, []eventstore.EventData{{Type: "t", Data: make([]byte, 15<<20)}})
					require.NoError(t, err)
				}
				var numbers []int64
				for e, err := range read(t.Context(), c) {
					require.NoError(t, err)
					if e.Event.Stream == "s" {
						numbers = append(numbers, e.Event.Number)
					}
				}
				if name == "backward" {
					slices.Reverse(numbers)
				}
				require.Equal(t, []int64{0, 1, 2, 3, 4, 5}, numbers)
				require.Positive(t, c.Stats().Reconnects)
			})
		})
	}
}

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

// The server closes the connection before it has sent the first byte of a page that is too large. The client must
// request fewer events then, too.
func TestAPageThatEndsTheConnectionIsHalved(t *testing.T) {
	stream := &largeEvents{events: 700, size: 30 << 10}
	closes := func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			var m messages.StreamRead
			if f.Command != messages.ReadStreamEventsForward || m.Decode(f.Body, nil) != nil {
				return false
			}
			stream.asked = append(stream.asked, int64(m.Count))
			if int64(m.Count)*stream.size > maxPending {
				return false
			}
			p.SendRequest(f.ID, messages.Raw(f.Command+1, (&messages.StreamPage{Next: 700, Last: 699, EndOfStream: true}).AppendTo(nil)))
			return true
		})
	}
	play(t, closes, func(t *testing.T, c *eventstore.Client) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		for _, err := range c.ReadStream(ctx, "s", eventstore.Start) {
			require.NoError(t, err, "%v", stream.asked)
		}
		require.LessOrEqual(t, len(stream.asked), 4)
	})
}
