package client_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
)

// throttled is a connection on which the server receives a limited number of bytes per second.
type throttled struct {
	net.Conn
	rate int
}

func (c throttled) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 64<<10)])
	time.Sleep(time.Duration(n) * time.Second / time.Duration(c.rate))
	return n, err
}

// slow plays a server that reads at this rate, and accepts all appends. It counts their events.
func slow(rate int, appends *atomic.Int64) func(p *scripted.Peer) {
	return func(p *scripted.Peer) {
		p.Conn = throttled{p.Conn, rate}
		p.Reader = messages.NewReader(p.Conn, 0)
		alive(p, func(f messages.Frame) bool {
			reply := messages.Raw(messages.Pong, nil)
			switch f.Command {
			case messages.WriteEvents:
				var m messages.Append
				if m.Decode(f.Body, nil) != nil {
					return false
				}
				appends.Add(int64(len(m.Events)))
				reply = &messages.AppendCompleted{}
			case messages.ReadEvent:
				reply = messages.Raw(messages.ReadEventCompleted, messages.AppendEventRead(nil, messages.ReadEventNoStream, nil, nil, ""))
			default:
			}
			b, _ := messages.AppendFrame(nil, f.ID, nil, reply)
			_, err := p.Conn.Write(b) // the client may have closed the connection
			return err == nil
		})
	}
}

// 15 MB are sent at 1 MB per second. This takes longer than the timeouts of a call and of heartbeats. The append
// succeeds, because the client does not repeat a request that it still sends, and does not expect heartbeats in that
// time. Calls after the append succeed too.
func TestLargeAppendOverASlowConnection(t *testing.T) {
	var appends atomic.Int64
	play(t, slow(1<<20, &appends), func(t *testing.T, c *eventstore.Client) {
		begun := time.Now()
		var group sync.WaitGroup
		group.Go(func() {
			_, err := c.Append(t.Context(), "s", eventstore.Any, large(15<<20))
			require.NoError(t, err)
			require.InDelta(t, 15, time.Since(begun).Seconds(), 0.5)
		})
		time.Sleep(time.Second)
		_, err := c.Append(t.Context(), "another", eventstore.Any, numbered(1))
		require.NoError(t, err)
		group.Wait()
		require.EqualValues(t, 2, appends.Load())
		require.Equal(t, eventstore.Connected, c.State().Phase)
	})
}

// The context or the attempts end before the whole append is sent. The error says how many bytes were not sent.
func TestErrorOfAnAppendThatIsTooSlow(t *testing.T) {
	for name, test := range map[string]struct {
		opts   []eventstore.Option
		is     error
		after  time.Duration
		behind string
	}{
		"the context ends":    {nil, context.DeadlineExceeded, 10 * time.Second, ""},
		"a single attempt":    {[]eventstore.Option{eventstore.WithMaxAttempts(1)}, eventstore.ErrRetriesExhausted, 7 * time.Second, ""},
		"behind another":      {nil, context.DeadlineExceeded, 10 * time.Second, "behind"},
		"a slower line still": {[]eventstore.Option{eventstore.WithTimeout(time.Second)}, context.DeadlineExceeded, 10 * time.Second, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var appends atomic.Int64
			play(t, slow(1<<20, &appends), func(t *testing.T, c *eventstore.Client) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				if test.behind != "" {
					c.AppendAsync(ctx, "another", eventstore.Any, large(15<<20))
				}
				begun := time.Now()
				_, err := c.Append(ctx, "s", eventstore.Any, large(15<<20))
				require.Equal(t, test.after, time.Since(begun))
				require.ErrorIs(t, err, test.is)
				require.ErrorIs(t, err, eventstore.ErrTimeout)
				require.ErrorContains(t, err, "of the request's 15728")
				require.ErrorContains(t, err, "bytes were still to be written")
				require.ErrorContains(t, err, test.behind)
				require.True(t, eventstore.MaybeApplied(err))
			}, test.opts...)
		})
	}
}

// Thousands of appends of 64 KiB wait on a slow connection. A read is sent before them.
func TestABulkWriterDoesNotStarveAReader(t *testing.T) {
	const rate, bulk = 10 << 20, 2000 // 12.5 s of writing
	var appends atomic.Int64
	play(t, slow(rate, &appends), func(t *testing.T, c *eventstore.Client) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var group sync.WaitGroup
		group.Go(func() {
			for range bulk { // as many as the limits for calls in flight allow
				c.AppendAsync(ctx, "bulk", eventstore.Any, large(64<<10))
			}
		})
		for range 5 {
			time.Sleep(time.Second)
			begun := time.Now()
			_, err := c.ReadEvent(t.Context(), "s", eventstore.End)
			require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
			require.Less(t, time.Since(begun), 100*time.Millisecond, "with %d appends of %d done", appends.Load(), bulk)
		}
		require.Less(t, appends.Load(), int64(bulk/2))
		require.Greater(t, appends.Load(), int64(bulk/4), "the appends continue")
		cancel()
		group.Wait()
	})
}

// 200 callers append 64 KiB repeatedly, and 20 appends can be in flight. A small append of another caller waits no
// longer than theirs.
func TestBulkWritersDoNotStarveASmallAppend(t *testing.T) {
	const callers, inFlight = 200, 20
	var appends atomic.Int64
	play(t, slow(20<<20, &appends), func(t *testing.T, c *eventstore.Client) {
		ctx, cancel := context.WithCancel(t.Context())
		var group sync.WaitGroup
		for range callers {
			group.Go(func() {
				for ctx.Err() == nil {
					_, _ = c.Append(ctx, "bulk", eventstore.Any, large(64<<10))
				}
			})
		}
		for range 3 {
			time.Sleep(time.Second)
			before := appends.Load()
			_, err := c.Append(t.Context(), "small", eventstore.Any, numbered(1))
			require.NoError(t, err)
			require.LessOrEqual(t, appends.Load()-before, int64(callers+inFlight+1))
		}
		cancel()
		group.Wait()
	}, eventstore.WithMaxInFlight(inFlight))
}
