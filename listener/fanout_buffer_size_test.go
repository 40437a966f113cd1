package listener_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// writeInSteps writes so slowly that the subscription of a fan-out keeps up.
func writeInSteps(t *testing.T, c *eventstore.Client, events int) {
	t.Helper()
	for first := 0; first < events; first += 500 {
		write(t, c, first, 500)
		synctest.Wait()
	}
}

// The buffer of a partition also has the events of the others, so one slow call of a handler used to make it overflow.
func TestLivePartitionsShareOneDownloadThroughAStall(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		var downloaded, caughtUp atomic.Int64
		cfg := listener.Config{
			Stream: "s", Partitions: 4, Key: func(e eventstore.ResolvedEvent) string { return fmt.Sprint(e.Event.Number) },
			OnCaughtUp: func(context.Context) { caughtUp.Add(1) },
		}
		stall := make(chan struct{})
		l := newOfKind(t, "plain", meteredClient(t, srv, srv.URL(), &downloaded), cfg, func(context.Context, eventstore.ResolvedEvent) error {
			<-stall
			return nil
		})
		stop := start(t, l)
		time.Sleep(time.Minute)
		writeInSteps(t, c, 3000)
		once := downloaded.Load()
		close(stall)
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 3000, l.Status().Handled)
		require.InEpsilon(t, once, downloaded.Load(), 0.1)
		require.EqualValues(t, 1, caughtUp.Load())
		require.NoError(t, stop())
	})
}

// After an overflow the buffer drops its newest events, which the listener must read again.
func TestAListenerLeavesItsFanoutOnlyBeyondItsShare(t *testing.T) {
	for _, test := range []struct {
		consumers, events int
		fallsBehind       bool
	}{
		{32, 16_000, false},
		{1, 16_500, true},
		{256, 2000, false},
		{256, 2500, true},
		{1000, 1000, false},
		{1000, 1500, true},
	} {
		t.Run(fmt.Sprintf("%d consumers, %d events", test.consumers, test.events), func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				hasFallenBehind := false
				cfg := listener.Config{Stream: "s", OnNotice: func(n subscription.Notice) {
					hasFallenBehind = hasFallenBehind || n.Kind == subscription.NoticeFellBehind
				}}
				useFanout(t, c, &cfg)
				for range test.consumers - 1 {
					cfg.Fanout.Attach(listener.AttachOptions{Stream: "quiet"})
				}
				var got seen
				stall := make(chan struct{})
				stop := start(t, newOfKind(t, "plain", c, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
					<-stall
					return got.handle(ctx, e)
				}))
				writeInSteps(t, c, test.events)
				close(stall)
				time.Sleep(time.Second)
				require.NoError(t, stop())
				got.want(t, 0, test.events)
				require.Equal(t, test.fallsBehind, hasFallenBehind)
			})
		})
	}
}
