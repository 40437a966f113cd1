//go:build !race

package client_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"runtime"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
)

// canned returns a client of a server that accepts every write, and replies to every read with the same page. The
// server makes no allocations. next has the offsets in the page where the server writes the number of the next page:
// 500 after the requested one, in 5 bytes.
func canned(t *testing.T, page []byte, next ...int) *eventstore.Client {
	t.Helper()
	const head = 4 + 18 // of a frame
	stored, err := messages.AppendFrame(nil, messages.ID{}, nil, &messages.AppendCompleted{HasPosition: true, HasCurrent: true})
	require.NoError(t, err)
	read, err := messages.AppendFrame(nil, messages.ID{}, nil, messages.Raw(messages.ReadStreamEventsForwardCompleted, page))
	require.NoError(t, err)
	names := new(messages.Names)
	network := scripted.Listen(t, scripted.Identified(func(p *scripted.Peer) {
		p.Reader = messages.NewReader(p.Conn, 512<<10) // a batch fits
		for {
			f, err := p.Reader.Next()
			if err != nil {
				return
			}
			reply := stored
			if f.Command == messages.ReadStreamEventsForward {
				reply = read
				for _, offset := range next {
					request := messages.StreamRead{}
					if request.Decode(f.Body, names) != nil {
						return
					}
					binary.PutUvarint(reply[head+offset:], uint64(request.From)+500)
				}
			}
			copy(reply[6:], f.ID[:])
			if _, err := p.Conn.Write(reply); err != nil {
				return
			}
		}
	}))
	c, err := eventstore.Connect(t.Context(), "tcp://"+scripted.Addr, eventstore.WithDialer(network.Dial), eventstore.WithCredentials("admin", "changeit"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// mallocs returns the average number of allocations for one call of f.
func mallocs(n int, f func()) float64 {
	for range 100 {
		f() // pools and buffers grow
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range n {
		f()
	}
	runtime.ReadMemStats(&after)
	return float64(after.Mallocs-before.Mallocs) / float64(n)
}

// An append makes no allocation, also when the client makes the event ids.
func TestAllocAppend(t *testing.T) {
	c := canned(t, nil)
	events := []eventstore.EventData{{Type: "happened", Data: bytes.Repeat([]byte("x"), 256)}}
	ctx := context.Background()
	got := mallocs(20_000, func() {
		if _, err := c.Append(ctx, "stream", eventstore.Any, events); err != nil {
			t.Fatal(err)
		}
	})
	require.Less(t, got, 0.05, "allocations of an append of one event")
}

// AppendAsync makes a single allocation, for the PendingWrite.
func TestAllocAppendAsync(t *testing.T) {
	c := canned(t, nil)
	events := []eventstore.EventData{{Type: "happened", Data: bytes.Repeat([]byte("x"), 256)}}
	ctx := t.Context()
	got := mallocs(20_000, func() {
		if _, err := c.AppendAsync(ctx, "stream", eventstore.Any, events).Wait(ctx); err != nil {
			t.Fatal(err)
		}
	})
	require.Less(t, got, 1.05, "allocations of an append of one event")
}

// Appends that share requests make no allocations either, and neither do appends to many streams.
//
// Each pooled request grows when it first carries a batch, and again after a garbage collection has emptied the pool. When that
// happens depends on the scheduler, so there must be enough appends to outweigh it.
func TestAllocPendingAppends(t *testing.T) {
	const callers, appends = 128, 1000
	events := []eventstore.EventData{{Type: "happened", Data: bytes.Repeat([]byte("x"), 256)}}
	for _, streams := range []int{1, callers} {
		c := canned(t, nil)
		got := testing.AllocsPerRun(testenv.ByLane(1, 3), func() {
			var group sync.WaitGroup
			for i := range callers {
				stream := strconv.Itoa(i % streams)
				group.Go(func() {
					for range appends {
						if _, err := c.Append(t.Context(), stream, eventstore.Any, events); err != nil {
							t.Error(err)
						}
					}
				})
			}
			group.Wait()
		})
		require.Less(t, got/(callers*appends), 0.03, "allocations of an append, with %d streams", streams)
	}
}

// A page makes a few allocations, independent of the number of its events.
func TestAllocReadPage(t *testing.T) {
	var page []byte
	record := messages.EventRecord{Stream: "stream", Type: "happened", Data: bytes.Repeat([]byte("x"), 256)}
	for i := range 500 {
		record.Number = int64(i)
		page = messages.AppendIndexed(page, 1, record.AppendTo(nil), nil)
	}
	page = (&messages.StreamPage{Next: 500, Last: 499, EndOfStream: true}).AppendTo(page)
	c := canned(t, page)
	ctx := context.Background()
	got := mallocs(testenv.ByLane(500, 2_000), func() {
		slice, err := c.ReadPage(ctx, "stream", eventstore.Start, 500)
		if err != nil || len(slice.Events) != 500 {
			t.Fatal(len(slice.Events), err)
		}
	})
	t.Logf("%.2f allocations a page", got)
	require.Less(t, got, 5.0, "allocations of a page of 500 events")
}

// With the option Borrowed, a page makes less than one allocation, also when it is prefetched.
func TestAllocReadBorrowed(t *testing.T) {
	var page []byte
	record := messages.EventRecord{Stream: "stream", Type: "happened", Data: bytes.Repeat([]byte("x"), 256)}
	for i := range 500 {
		record.Number = int64(i)
		page = messages.AppendIndexed(page, 1, record.AppendTo(nil), nil)
	}
	const first = 1 << 28 // numbers from here on take 5 bytes
	offset := len(page) + len("\x10\x00\x18")
	c := canned(t, (&messages.StreamPage{Next: first, Last: first << 5}).AppendTo(page), offset)
	ctx := context.Background()
	const pages = 50
	got := mallocs(testenv.ByLane(5, 20), func() {
		n := 0
		for e, err := range c.ReadStream(ctx, "stream", eventstore.At(first), eventstore.Borrowed(), eventstore.PageSize(500), eventstore.Limit(500*pages)) {
			if err != nil {
				t.Fatal(err)
			}
			n += len(e.Event.Data) / 256
		}
		require.Equal(t, 500*pages, n)
	})
	require.Less(t, got/pages, 0.5, "allocations of a page")
	t.Logf("%.1f allocations a page", got/pages)
}
