package client_test

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// requireNoDecrease returns now.
func requireNoDecrease(t *testing.T, before, now eventstore.Stats) eventstore.Stats {
	t.Helper()
	require.GreaterOrEqual(t, now.Sent, before.Sent)
	require.GreaterOrEqual(t, now.Received, before.Received)
	require.GreaterOrEqual(t, now.LateFrames, before.LateFrames)
	return now
}

func TestTheCountersOfStatsNeverDecrease(t *testing.T) {
	for name, opts := range map[string][]eventstoretest.Option{
		"TCP":  {eventstoretest.InMemory()},
		"gRPC": {eventstoretest.InMemory(), eventstoretest.Dev()},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := eventstoretest.Cluster(t, 3, opts...)
				c := nodes.Client(t, eventstore.WithLogger(slog.New(slog.DiscardHandler)))

				var before eventstore.Stats
				for _, change := range []func(){
					func() { nodes.Elect(nodes.Followers()[0]) },
					func() { nodes.Kill(nodes.Leader()) },
					func() { require.NoError(t, c.Close()) },
				} {
					_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1000))
					require.NoError(t, err)
					before = requireNoDecrease(t, before, c.Stats())

					change()
					for range 3000 {
						time.Sleep(10 * time.Millisecond)
						before = requireNoDecrease(t, before, c.Stats())
					}
				}
				require.GreaterOrEqual(t, before.Reconnects, int64(2))
			})
		})
	}
}

type heartbeatCount struct{ atomic.Int64 }

func (n *heartbeatCount) OnHeartbeat(eventstore.HeartbeatInfo) { n.Add(1) }

func TestNoRoundTripIsReportedOverGRPC(t *testing.T) {
	onRealClock := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Dev()).Client(t)
	require.Zero(t, onRealClock.Stats().RoundTrip)

	synctest.Test(t, func(t *testing.T) {
		var heartbeats heartbeatCount
		eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Dev()).Client(t, eventstore.WithHooks(&heartbeats))

		time.Sleep(time.Minute)
		require.Zero(t, heartbeats.Load())
	})
}
