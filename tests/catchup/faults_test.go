package catchup

import (
	"context"
	"iter"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// Events of this size soon fill the buffer of a call, so that the call stays open.
const largeSize = 16 << 10

func TestALongReadOutlivesItsCalls(t *testing.T) {
	const n = 1500
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		w.write(t, stream, n, largeSize)
		eachCall := func(do func(*grpcproxy.Call)) func(*proxy) {
			return func(p *proxy) {
				calls := p.open()
				require.NotEmpty(t, calls)
				for _, c := range calls {
					do(c)
				}
			}
		}
		for name, fault := range map[string]func(*proxy){
			"reset":   eachCall(func(c *grpcproxy.Call) { c.End(http.StatusBadGateway) }),
			"silence": eachCall((*grpcproxy.Call).Silence),
			"reload":  func(p *proxy) { p.Reload() },
			"pause":   func(*proxy) { time.Sleep(time.Minute) },
		} {
			for _, opts := range [][]es.ReadOption{nil, {es.StreamPrefix(stream)}, {es.Category("account")}} {
				isMainCase := opts == nil || name == "reset"
				if testenv.ByLane(!isMainCase, false) {
					continue
				}
				c, p := w.behindProxy(t)
				source := es.AllStreams
				if opts == nil {
					source = stream
				}
				take(t, c.ReadStream(t.Context(), source, es.Start, append(opts, es.PageSize(100))...), n, func(number int64) {
					if number == 150 {
						fault(p)
					}
				})
				require.Zero(t, c.Stats().Reconnects, name)
				require.LessOrEqual(t, p.reads.Load(), int64(6), name)
				require.NoError(t, c.Close())
			}
		}
	})
}

func TestTheCallOfALongReadEnds(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		w.write(t, stream, 1500, largeSize)
		c, p := w.behindProxy(t)
		// begin returns a read that waits in its second page.
		begin := func() (stop func()) {
			next, stop := iter.Pull2(c.ReadStream(t.Context(), stream, es.Start, es.PageSize(100)))
			for range 150 {
				_, err, _ := next()
				require.NoError(t, err)
			}
			return stop
		}
		stop := begin()
		require.Len(t, p.open(), 1)
		stop()
		require.Empty(t, p.open(), "with the loop")

		for range 6 {
			defer begin()()
		}
		require.Len(t, p.open(), 4, "the others have a call for each page")
		time.Sleep(6 * time.Second)
		require.Empty(t, p.open(), "when the reader does not come back")

		sub, err := subscription.Open(t.Context(), c, subscription.Config{Stream: stream, PageSize: 100})
		require.NoError(t, err)
		_, err = sub.Recv(t.Context())
		require.NoError(t, err)
		require.Len(t, p.open(), 2)
		require.NoError(t, sub.Close())
		require.Empty(t, p.open(), "with the subscription")
	})
}

// A listener ends the context of Recv whenever a checkpoint is due.
func TestPagesOutliveTheContextOfRecv(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		w.write(t, stream, 100, eventSize)
		var hook calls
		sub, err := subscription.Open(t.Context(), w.far(t, w.AdminURL(), es.WithHooks(&hook)), subscription.Config{Stream: stream, PageSize: 10})
		require.NoError(t, err)
		defer func() { _ = sub.Close() }()
		for next, wait := int64(0), time.Second; next < 100; {
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			e, err := sub.Recv(ctx)
			if cancel(); err != nil {
				require.ErrorIs(t, err, context.DeadlineExceeded)
				continue
			}
			require.Equal(t, next, e.Event.Number)
			if next++; next == 1 {
				wait = roundTrip / 3
			}
		}
		require.Len(t, hook.ended, 10)
	})
}

// Small events make the pages grow, and the next one is then larger than a frame may be.
func TestLargeEventsAfterSmallOnes(t *testing.T) {
	testenv.FullLaneOnly(t)
	inWorld(t, server.Dialect2310(), func(t *testing.T, w *world) {
		w.write(t, stream, 1000, eventSize)
		w.write(t, stream, 80, 900<<10)
		for protocol, target := range w.targets() {
			c := w.far(t, target)
			take(t, subscribed(t.Context(), c, subscription.Config{Stream: stream}), 1080, nil)
			require.Less(t, c.Stats().Reconnects, int64(6), protocol)
		}
	})
}

// The budget that readers share comes back, however they end.
func TestReadersGiveBackWhatTheyShare(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		const n = 1000
		w.write(t, stream, n, largeSize)
		c := w.far(t, w.AdminURL())
		timeOfRead := func() time.Duration {
			begun := time.Now()
			take(t, c.ReadStream(t.Context(), stream, es.Start, es.PageSize(50)), n, func(int64) { time.Sleep(roundTrip / 50) })
			return time.Since(begun)
		}
		want := timeOfRead()
		require.LessOrEqual(t, want, (n/50+2)*roundTrip, "pages arrive while the caller works")
		for range 12 {
			take(t, c.ReadStream(t.Context(), stream, es.Start), 300, nil)
			take(t, subscribed(t.Context(), c, subscription.Config{Stream: stream}), 300, nil)
			synctest.Wait()
		}
		time.Sleep(time.Second)
		require.Equal(t, want, timeOfRead())
	})
}

// The first read has a call that searches. The second one has the same cursor, after the client has taken over the filter.
func TestANewCallForgetsTheSearchOfItsCursor(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		w.write(t, stream, 20, 1)
		onlyInGo := es.StreamRegexp(`^(?P<category>account)-`)
		page, err := w.writer.ReadPage(t.Context(), es.AllStreams, es.Start, 15, onlyInGo)
		require.NoError(t, err)
		require.False(t, page.End)
		sub, err := subscription.Open(t.Context(), w.far(t, w.grpc()), subscription.Config{Stream: es.AllStreams, Where: onlyInGo, From: page.Next})
		require.NoError(t, err)
		defer func() { _ = sub.Close() }()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		e, err := sub.Recv(ctx)
		require.NoError(t, err)
		require.EqualValues(t, len(page.Events), e.Event.Number)
	})
}
