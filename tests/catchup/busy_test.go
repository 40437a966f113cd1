package catchup

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/busy"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// busyRead is a kind of read whose pages report the end only while nobody writes.
type busyRead struct {
	dialect  server.Dialect
	protocol string
	where    es.Filter
}

func forEachBusyRead(t *testing.T, test func(t *testing.T, w *world, target string, where es.Filter)) {
	t.Helper()
	for name, r := range map[string]busyRead{
		"a category on 5.0":   {server.Dialect50(), "TCP", es.Category("click")},
		"everything on 23.10": {server.Dialect2310(), "TCP", es.Filter{}},
		"an index":            {server.Dialect261(), "gRPC", es.StreamPrefix("$idx-ce-click")},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, r.dialect, func(t *testing.T, w *world) { test(t, w, w.targets()[r.protocol], r.where) })
		})
	}
}

func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// clicks checks that the events of busy.Write arrive once and in order.
type clicks struct{ count int64 }

func (c *clicks) add(t *testing.T, e es.ResolvedEvent) {
	t.Helper()
	if e.Event != nil && e.Event.Type == "counted" {
		require.Equal(t, fmt.Sprint(c.count), string(e.Event.Data))
		c.count++
	}
}

func onCaughtUp(f func()) func(subscription.Notice) {
	return func(n subscription.Notice) {
		if n.Kind == subscription.NoticeCaughtUp {
			f()
		}
	}
}

func TestAReadEndsWhileOthersWrite(t *testing.T) {
	forEachBusyRead(t, func(t *testing.T, w *world, target string, where es.Filter) {
		reader, written := w.far(t, target), busy.Write(t, w.writer, "click")
		time.Sleep(time.Second)
		for _, option := range []es.ReadOption{es.RawLinks(), es.Borrowed(), es.PageSize(2), es.Limit(10_000)} {
			opts := []es.ReadOption{option}
			if !where.IsZero() {
				opts = append(opts, where)
			}
			before := written.Load()
			var got clicks
			for e, err := range reader.ReadAll(within(t, 10*time.Second), es.Start, opts...) {
				require.NoError(t, err)
				got.add(t, e)
			}
			require.GreaterOrEqual(t, got.count, before)
		}
	})
}

// 21.6 counts records that it hides, so any page can be short.
func TestShortPagesDoNotEndARead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		written := busy.Write(t, srv.Client(t), "click")
		time.Sleep(time.Second)
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			var read messages.AllRead
			if f.Command != messages.ReadAllEventsForward || read.Decode(f.Body) != nil {
				return eventstoretest.Pass
			}
			read.Count = min(read.Count, 3)
			body, err := read.AppendTo(nil)
			require.NoError(t, err)
			return eventstoretest.Replace(f.Command, body)
		})
		before := written.Load()
		var got clicks
		for e, err := range srv.Client(t, es.WithDialer(busy.Distant(srv).Dial)).ReadAll(within(t, 10*time.Second), es.Start) {
			require.NoError(t, err)
			got.add(t, e)
		}
		require.GreaterOrEqual(t, got.count, before)
	})
}

func TestNobodyAsksForTheEndOfAnIdleLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		client := srv.Client(t)
		(&world{writer: client}).write(t, stream, 3000, 10)
		var fromEnd atomic.Int64
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			var read messages.AllRead
			isRead := f.Command == messages.ReadAllEventsForward || f.Command == messages.ReadAllEventsBackward
			if isRead && read.Decode(f.Body) == nil && read.Commit < 0 {
				fromEnd.Add(1)
			}
			return eventstoretest.Pass
		})
		for _, err := range client.ReadAll(t.Context(), es.Start) {
			require.NoError(t, err)
		}
		require.Zero(t, fromEnd.Load(), "in a read")

		ctx, stop := context.WithCancel(t.Context())
		for _, err := range subscribed(ctx, client, subscription.Config{Stream: es.AllStreams, OnNotice: onCaughtUp(stop)}) {
			require.ErrorIs(t, err, ctx.Err())
		}
		require.Zero(t, fromEnd.Load(), "in a subscription")
	})
}

func TestASubscriptionBecomesLiveWhileOthersWrite(t *testing.T) {
	forEachBusyRead(t, func(t *testing.T, w *world, target string, where es.Filter) {
		reader, written := w.far(t, target), busy.Write(t, w.writer, "click")
		time.Sleep(time.Second)
		for _, cfg := range []subscription.Config{{}, {PageSize: 7, Buffer: 32}} {
			before, atNotice := written.Load(), int64(-1)
			var got clicks
			cfg.Stream, cfg.Where, cfg.OnNotice = es.AllStreams, where, onCaughtUp(func() { atNotice = got.count })
			for e, err := range subscribed(within(t, 10*time.Second), reader, cfg) {
				require.NoError(t, err)
				got.add(t, e)
				if atNotice >= 0 && got.count > atNotice+50 {
					break
				}
			}
			require.GreaterOrEqual(t, atNotice, before)
		}
	})
}

// As on a real 4.1.4, the first event after the confirmed one is not among the live events. Only the pages have it.
func TestGoingLiveLosesNoEventAfterTheConfirmation(t *testing.T) {
	for _, pageSize := range []int{0, 1, 3} {
		synctest.Test(t, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.InMemory())
			var pushed atomic.Int64
			srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				if f.Command == messages.StreamEventAppeared && pushed.Add(1) == 1 {
					return eventstoretest.Drop
				}
				return eventstoretest.Pass
			})
			busy.Write(t, srv.Client(t), "click")
			time.Sleep(205 * time.Millisecond)
			reader := srv.Client(t, es.WithDialer(busy.Distant(srv).Dial))
			var got clicks
			for e, err := range subscribed(within(t, time.Minute), reader, subscription.Config{Stream: es.AllStreams, PageSize: pageSize}) {
				require.NoError(t, err)
				got.add(t, e)
				if got.count == 200 {
					break
				}
			}
		})
	}
}

// A slow consumer passes every end that it has once asked for, however far behind it is by then.
func TestASlowConsumerHasCaughtUpOnlyNearTheEnd(t *testing.T) {
	for work, wantsNotice := range map[time.Duration]bool{busy.Interval * 7 / 10: true, busy.Interval * 11 / 10: false} {
		inWorld(t, server.Dialect50(), func(t *testing.T, w *world) {
			written := busy.Write(t, w.writer, "click")
			time.Sleep(4 * time.Second)
			var got clicks
			hasNotice := false
			cfg := subscription.Config{Stream: es.AllStreams, PageSize: 20, Buffer: 50, OnNotice: onCaughtUp(func() {
				hasNotice = true
				require.Less(t, written.Load()-got.count, int64(150), "events behind")
			})}
			ctx := within(t, 15*time.Second)
			for e, err := range subscribed(ctx, w.far(t, w.AdminURL()), cfg) {
				if ctx.Err() != nil {
					break
				}
				require.NoError(t, err)
				got.add(t, e)
				time.Sleep(work)
			}
			require.Equal(t, wantsNotice, hasNotice, work)
		})
	}
}
