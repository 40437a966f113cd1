package listener_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// callCount counts the requests of a client.
type callCount struct{ atomic.Int64 }

func (c *callCount) OnCallEnd(eventstore.CallEndInfo) { c.Add(1) }

func TestWaitForSearchesOnceForAllPartitions(t *testing.T) {
	const partitions = 32
	for name, c := range map[string]struct {
		eventType string
		later     int // events after the awaited one
		wantErr   error
	}{
		"handled":    {eventType: "paid"},
		"old":        {eventType: "paid", later: 100},
		"not yet":    {eventType: "slow"},
		"not picked": {eventType: "dropped"},
		"held":       {eventType: "bad", wantErr: listener.ErrHeld},
	} {
		for _, share := range testenv.ByLane([]string{"some"}, []string{"all", "some", "none"}) { // of the partitions run in the waiting instance
			t.Run(name+"/"+share, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					srv, calls := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Dev()), new(callCount)
					writer, cfg := srv.Client(t), holding()
					cfg.Partitions = partitions
					cfg.Pick = func(e eventstore.ResolvedEvent) bool { return e.Event.Type != "dropped" }
					withKey(&cfg)
					var isBusy atomic.Bool
					handle := func(_ context.Context, e eventstore.ResolvedEvent) error {
						switch e.Event.Type {
						case "bad":
							return errors.New("poison")
						case "slow":
							isBusy.Store(true)
							time.Sleep(11 * time.Second)
							isBusy.Store(false)
						}
						return nil
					}
					l := newOfKind(t, "plain", srv.Client(t, eventstore.WithHooks(calls)), cfg, handle)
					if share != "none" {
						keepRunning(t, l)
					}
					if share != "all" {
						keepRunning(t, newOfKind(t, "plain", writer, cfg, handle))
					}
					time.Sleep(10 * time.Second)
					for i := range 100 {
						writeTypes(t, writer, fmt.Sprint("order-", i), "placed")
					}
					writeTypes(t, writer, "order-7", c.eventType)
					writeTypes(t, writer, "order-8", slices.Repeat([]string{"changed"}, c.later)...)
					time.Sleep(5 * time.Second)

					calls.Store(0)
					timeout := 9 * time.Second
					if c.wantErr != nil { // each poll for a key that another instance holds takes a request, as it does without partitions
						timeout = 50 * time.Millisecond
					}
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					require.ErrorIs(t, l.WaitFor(ctx, "order-7", 1), c.wantErr)
					require.False(t, isBusy.Load())
					t.Logf("%d requests", calls.Load())
					require.Less(t, calls.Load(), int64(partitions/2))
				})
			})
		}
	}
}

func TestWaitForNamesAHeldKeyOnlyIfNoOtherPartitionIsMissing(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		cfg := holding()
		cfg.Partitions = 4
		cfg.Key = func(e eventstore.ResolvedEvent) string { return string(e.Event.Type[0]) }
		l := newOfKind(t, "plain", c, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			switch e.Event.Type {
			case "4 bad":
				return errors.New("poison")
			case "1 slow":
				time.Sleep(20 * time.Second)
			}
			return nil
		})
		keepRunning(t, l)
		writeTypes(t, c, "order-1", "4 bad", "1 slow", "2 fine") // in the partitions 0, 3 and 1
		err := waitBriefly(t, l, "order-1", 2)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, listener.ErrHeld)
		require.ErrorIs(t, waitBriefly(t, l, "order-1", 2), listener.ErrHeld)
	})
}
