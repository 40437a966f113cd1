package listener_test

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// withMixedBatch makes the next batch of a listener have an event of a free key, followed by one of a held key.
func withMixedBatch(t *testing.T, test func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client, cfg listener.Config)) {
	t.Helper()
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		cfg := holding()
		writeTypes(t, c, "order-1", "bad")
		require.NoError(t, runFor(t, newOfKind(t, "tx", c, cfg, new(orders).handle), 10*time.Second))
		writeTypes(t, c, "order-2", "placed")
		writeTypes(t, c, "order-1", "paid")
		writeTypes(t, c, "order-3", "placed")
		test(t, srv, c, cfg)
	})
}

// slowRecords delays each record of held events for longer than a transaction waits.
type slowRecords struct{ net.Conn }

func (c slowRecords) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("listener-held")) {
		time.Sleep(2100 * time.Millisecond)
	}
	return c.Conn.Write(b)
}

func TestFreeKeysGoOnWhileRecordsAreTooSlowForATransaction(t *testing.T) {
	withMixedBatch(t, func(t *testing.T, srv *eventstoretest.Server, _ *eventstore.Client, cfg listener.Config) {
		slow := srv.Client(t, eventstore.WithDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := srv.Dial(ctx, network, address)
			return slowRecords{conn}, err
		}))
		l := newOfKind(t, "tx", slow, cfg, new(orders).handle)
		stop := start(t, l)
		time.Sleep(time.Minute)
		require.NoError(t, waitBriefly(t, l, "order-3", 0))
		require.ErrorIs(t, waitBriefly(t, l, "order-1", 1), listener.ErrHeld)
		require.NoError(t, stop())
	})
}

func TestAStopDoesNotRepeatAMixedBatch(t *testing.T) {
	withMixedBatch(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, cfg listener.Config) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var calls atomic.Int64
		l := newOfKind(t, "batch", c, cfg, afterLastFreeEvent(&calls, cancel))
		require.NoError(t, l.Run(ctx))
		require.NoError(t, runFor(t, l, time.Minute))
		require.EqualValues(t, 1, calls.Load())
	})
}

func TestAnOutageDoesNotRepeatAMixedBatch(t *testing.T) {
	withMixedBatch(t, func(t *testing.T, srv *eventstoretest.Server, _ *eventstore.Client, cfg listener.Config) {
		var calls atomic.Int64
		c, cutOff := cuttable(t, srv, eventstore.WithFailFast())
		l := newOfKind(t, "batch", c, cfg, afterLastFreeEvent(&calls, sync.OnceFunc(func() {
			cutOff(true)
			time.AfterFunc(20*time.Second, func() { cutOff(false) })
		})))
		require.NoError(t, runFor(t, l, 10*time.Minute))
		require.EqualValues(t, 1, calls.Load())
		require.ErrorIs(t, waitBriefly(t, l, "order-1", 1), listener.ErrHeld)
	})
}

func afterLastFreeEvent(calls *atomic.Int64, f func()) listener.Handler {
	return func(ctx context.Context, e eventstore.ResolvedEvent) error {
		if e.Event.Stream == "order-3" {
			calls.Add(1)
			f()
		}
		return new(orders).handle(ctx, e)
	}
}
