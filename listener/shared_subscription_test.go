package listener_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

// startFanout starts a fan-out of all accounts.
func startFanout(t *testing.T, c *eventstore.Client) (*listener.Fanout, func()) {
	t.Helper()
	f, err := listener.NewFanout(c, listener.FanoutConfig{Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("account-")})
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- f.Run(ctx) }()
	synctest.Wait()
	return f, func() { cancel(); require.NoError(t, <-done) }
}

// Listeners that share a subscription get each event once and in order: stored ones, new ones, those after a lost connection,
// while the fan-out does not run, and after a buffer was full.
func TestListenersShareASubscription(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "account-1", "a", "a")
		fan, stopFanout := startFanout(t, c)
		store := listener.MemoryStore()
		var got [5]named
		var slow atomic.Bool
		var stops [len(got)]func() error
		for i := range got {
			cfg := listener.Config{Name: fmt.Sprint(i), Store: store, Fanout: fan}
			accounts(&cfg)
			l, err := listener.New(c, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
				if slow.Load() && i == 0 {
					time.Sleep(time.Second)
				}
				return got[i].handle(ctx, e)
			})
			require.NoError(t, err)
			stops[i] = start(t, l)
		}
		n := 2
		more := func(count int) {
			for range count {
				appendTo(t, c, "account-1", "a")
				appendTo(t, c, "other", "a")
			}
			n += count
		}
		check := func() {
			time.Sleep(2 * time.Minute)
			synctest.Wait()
			for i := range got {
				require.Len(t, got[i].names, n)
				for number, name := range got[i].names {
					require.Equal(t, fmt.Sprintf("%d@account-1", number), name)
				}
			}
		}
		check()
		require.Equal(t, 5, fan.Stats().Consumers)
		var delivered atomic.Int64
		remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.StreamEventAppeared {
				delivered.Add(1)
			}
			return eventstoretest.Pass
		})
		more(10)
		check()
		require.LessOrEqual(t, delivered.Load(), int64(20), "one subscription for all")
		remove()
		srv.Cut()
		more(10)
		check()
		slow.Store(true)
		for range 20 { // more than the buffer of a consumer
			_, err := c.AppendOne(t.Context(), "account-1", eventstore.Any, eventstore.EventData{Type: "a", Data: make([]byte, 500_000)})
			require.NoError(t, err)
			n++
		}
		synctest.Wait()
		require.Equal(t, 4, fan.Stats().Consumers)
		check()
		slow.Store(false)
		more(1)
		check()
		require.Equal(t, 5, fan.Stats().Consumers)

		stopFanout()
		more(10)
		check()
		go func() { _ = fan.Run(t.Context()) }()
		time.Sleep(time.Second)
		more(2) // The listeners notice the fan-out with the first of these events.
		check()
		require.Equal(t, 5, fan.Stats().Consumers)

		for range 5 {
			appendTo(t, c, "other", "a")
		}
		time.Sleep(2 * time.Minute)
		end, err := c.LastEvent(t.Context(), eventstore.AllStreams)
		require.NoError(t, err)
		for i, stop := range stops {
			at, err := store.Load(t.Context(), fmt.Sprint(i))
			require.NoError(t, err)
			if !overgrpc.Embedded() { // a server that filters reports its position only now and then
				require.Equal(t, end.Checkpoint(), at, "the checkpoint passes events that the filter does not pick")
			}
			require.NoError(t, stop())
		}
		require.Zero(t, fan.Stats().Consumers)
	})
}

func TestAListenerNeedsTheRightFanout(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		fan, stop := startFanout(t, c)
		defer stop()
		for _, cfg := range []listener.Config{{Stream: "s"}, {Stream: eventstore.AllStreams}, {Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("other-")}} {
			cfg.Fanout = fan
			_, err := listener.New(c, cfg, new(named).handle)
			require.ErrorIs(t, err, eventstore.ErrArgument)
		}
	})
}

// The fan-out starts and ends, and connections break, while events are stored. No listener misses an event or gets one twice.
func TestAFanoutThatComesAndGoes(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		fan, err := listener.NewFanout(c, listener.FanoutConfig{Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("account-")})
		require.NoError(t, err)
		var got [3]named
		var stops [len(got)]func() error
		for i := range got {
			cfg := listener.Config{Name: fmt.Sprint(i), Fanout: fan}
			accounts(&cfg)
			l, err := listener.New(c, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
				time.Sleep(time.Millisecond) // so that events wait
				return got[i].handle(ctx, e)
			})
			require.NoError(t, err)
			stops[i] = start(t, l)
		}
		ctx, stop := context.WithCancel(t.Context())
		var others sync.WaitGroup
		others.Go(func() {
			for ctx.Err() == nil {
				run, cancel := context.WithTimeout(ctx, time.Duration(rand.IntN(50))*time.Millisecond)
				_ = fan.Run(run)
				cancel()
				time.Sleep(time.Duration(rand.IntN(20)) * time.Millisecond)
			}
		})
		const events = 3000
		for i := range events {
			appendTo(t, c, "account-1", "a")
			if i%500 == 499 {
				srv.Cut()
			}
			if i%20 == 0 {
				time.Sleep(time.Duration(rand.IntN(50)) * time.Millisecond)
			}
		}
		stop()
		others.Wait()
		time.Sleep(time.Minute)
		for i := range got {
			require.NoError(t, stops[i]())
			require.Len(t, got[i].names, events)
			for number, name := range got[i].names {
				require.Equal(t, fmt.Sprintf("%d@account-1", number), name)
			}
		}
	})
}

// The save timer expires while the listener moves from its own subscription to the fan-out.
func TestASlowOnCaughtUpDoesNotEndAListenerWithAFanout(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "account-1", "a")
		fan, stopFanout := startFanout(t, c)
		defer stopFanout()
		cfg := listener.Config{Fanout: fan, OnCaughtUp: func(context.Context) { time.Sleep(2 * time.Second) }}
		accounts(&cfg)
		require.NoError(t, runFor(t, newOfKind(t, "plain", c, cfg, succeed), time.Minute))
	})
}
