package catchup

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// slowConn receives 12 MB per second.
type slowConn struct{ net.Conn }

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	time.Sleep(time.Duration(n) * time.Second / 12e6)
	return n, err
}

// onSlowLine returns a TCP client. It also pings all the time, because a server checks its threshold when a reply is due.
func (w *world) onSlowLine(t *testing.T) *es.Client {
	t.Helper()
	c := connect(t, w.AdminURL(), es.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		nc, err := w.network.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return slowConn{nc}, nil
	}))
	var pings sync.WaitGroup
	pings.Go(func() {
		for t.Context().Err() == nil {
			pings.Go(func() { _ = c.Ping(t.Context()) })
			time.Sleep(50 * time.Millisecond)
		}
	})
	t.Cleanup(pings.Wait)
	return c
}

// readTogether expects n events from each of several readers.
func readTogether(t *testing.T, readers, n int, read func(reader int) events) {
	t.Helper()
	var group sync.WaitGroup
	for reader := range readers {
		group.Go(func() {
			next := 0
			for e, err := range read(reader) {
				if err != nil || e.Event.Number != int64(next) {
					t.Errorf("reader %d has no event %d: %v", reader, next, err)
					return
				}
				next++
				if next == n {
					return
				}
			}
			t.Errorf("reader %d has only %d events", reader, next)
		})
	}
	group.Wait()
}

// The client's own limits do not apply to raw calls, so this shows that the other tests of this file can fail.
func TestWhenTheServerClosesAConnectionWithPendingPages(t *testing.T) {
	cases := []struct {
		dialect       server.Dialect
		pages, closes int
	}{
		{server.Dialect41(), 1, 0}, // the page that is being sent does not count
		{server.Dialect41(), 2, 1},
		{server.Dialect394(), 2, 0},
		{server.Dialect2310(), 1, 1},
	}
	for _, tt := range testenv.ByLane(cases[:2], cases) {
		inWorld(t, tt.dialect, func(t *testing.T, w *world) {
			w.write(t, stream, 12, 1<<20-1000)
			c := w.onSlowLine(t)
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			var group sync.WaitGroup
			for range tt.pages {
				time.Sleep(time.Millisecond)
				group.Go(func() { _, _ = c.Call(ctx, &messages.StreamRead{Stream: stream, Count: 12}) })
			}
			time.Sleep(time.Second)
			cancel()
			group.Wait()
			require.EqualValues(t, tt.closes, min(c.Stats().Reconnects, 1), "%+v", tt)
		})
	}
}

// The pages of all readers together stay below the server's send threshold, above which it would close the connection.
func TestReadersKeepTheConnectionWhenEventsGrowTo4KB(t *testing.T) {
	const small, larger = 3000, 4000
	inWorld(t, server.Dialect2310(), func(t *testing.T, w *world) {
		w.write(t, stream, small, eventSize)
		w.write(t, stream, larger, 4<<10)
		ctx := t.Context()
		for _, readers := range []int{1, testenv.ByLane(4, 50)} {
			c := w.onSlowLine(t)
			readTogether(t, readers, small+larger, func(reader int) events {
				switch reader % 3 {
				case 0:
					return c.ReadStream(ctx, stream, es.Start)
				case 1:
					return subscribed(ctx, c, subscription.Config{Stream: stream})
				}
				return subscribed(ctx, c, subscription.Config{Stream: es.AllStreams, Where: es.StreamPrefix(stream)})
			})
			require.Zero(t, c.Stats().Reconnects, "%d readers", readers)
		}
	})
}

func TestFirstPagesThatAreKnownToBeLargeWaitForTheWindow(t *testing.T) {
	inWorld(t, server.Dialect2310(), func(t *testing.T, w *world) {
		w.write(t, stream, 500, 4<<10)
		c := w.onSlowLine(t)
		for _, readers := range []int{1, 12} {
			readTogether(t, readers, 500, func(int) events { return c.ReadStream(t.Context(), stream, es.Start) })
		}
		require.Zero(t, c.Stats().Reconnects)
	})
}

func TestShortReadsDoNotWaitForTheWindow(t *testing.T) {
	inWorld(t, server.Dialect2310(), func(t *testing.T, w *world) {
		w.write(t, stream, 10_000, eventSize)
		w.write(t, "user-1", 10, 4<<10)
		c := w.far(t, w.AdminURL())
		var long sync.WaitGroup
		long.Go(func() {
			readTogether(t, 4, 10_000, func(int) events { return c.ReadStream(t.Context(), stream, es.Start) })
		})
		for range 3 {
			time.Sleep(2 * roundTrip)
			begun := time.Now()
			readTogether(t, 100, 10, func(int) events { return c.ReadStream(t.Context(), "user-1", es.Start) })
			require.Equal(t, roundTrip, time.Since(begun))
		}
		long.Wait()
	})
}

// Each stream has a category of its own, so its reader learns nothing from the others.
func TestTheWindowStaysNarrowAfterAClose(t *testing.T) {
	const streams, small, large = 3, 1000, 800
	inWorld(t, server.Dialect2310(), func(t *testing.T, w *world) {
		for i := range streams {
			w.write(t, fmt.Sprint("document", i), small, eventSize)
			w.write(t, fmt.Sprint("document", i), large, 18_000)
		}
		c := w.onSlowLine(t)
		for i := range streams {
			readTogether(t, 1, small+large, func(int) events { return c.ReadStream(t.Context(), fmt.Sprint("document", i), es.Start) })
			require.EqualValues(t, 1, c.Stats().Reconnects)
		}
	})
}
