package page

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

const jobs, workers = "jobs ü%", "workers ü"

// ofWorkers adds the parameters that name the group.
func ofWorkers(params ...string) []string { return append(params, "stream", jobs, "name", workers) }

// joinWorkers creates the group, and returns its consumer.
func (v *visitor) joinWorkers() *persistent.Subscription {
	v.t.Helper()
	settings := persistent.DefaultSettings()
	settings.CheckpointMin, settings.CheckpointMax = 1, 1
	require.NoError(v.t, persistent.Create(v.t.Context(), v.client, jobs, workers, settings))
	sub, err := persistent.Join(v.t.Context(), v.client, persistent.Config{Stream: jobs, Group: workers})
	require.NoError(v.t, err)
	v.t.Cleanup(func() { require.NoError(v.t, sub.Close()) })
	return sub
}

// park parks a new event for each reason.
func (v *visitor) park(sub *persistent.Subscription, reasons ...string) {
	v.t.Helper()
	for _, reason := range reasons {
		want := get[selection](v, "parked", ofWorkers()...).Count + 1
		v.write(jobs, plain(1)...)
		m, err := sub.Recv(v.t.Context())
		require.NoError(v.t, err)
		require.NoError(v.t, m.Nack(v.t.Context(), persistent.ActionPark, reason))
		v.awaitParked(want)
	}
}

func (v *visitor) awaitParked(n int64) {
	v.t.Helper()
	require.Eventually(v.t, func() bool { return get[selection](v, "parked", ofWorkers()...).Count == n }, time.Minute, time.Millisecond)
}

func (v *visitor) requireDelivered(sub *persistent.Subscription, numbers ...int64) {
	v.t.Helper()
	for _, n := range numbers {
		m, err := sub.Recv(v.t.Context())
		require.NoError(v.t, err)
		require.Equal(v.t, n, m.Event.Number)
		require.NoError(v.t, m.Ack(v.t.Context()))
	}
}

func TestParkedMessagesUpToAChosenOne(t *testing.T) {
	for name, dialect := range map[string]server.Dialect{"TCP": server.Dialect2310(), "gRPC": server.Dialect261()} {
		t.Run(name, func(t *testing.T) {
			v := signedIn(t, dialect, name == "gRPC")
			sub := v.joinWorkers()
			v.park(sub, "no paper", "no ink", "no ink", "no ink", "no paper")
			reasons := get[struct{ Reasons []shownReason }](v, "reasons", ofWorkers()...).Reasons
			for i, r := range reasons {
				require.True(t, r.FirstParked.Before(r.LastParked))
				reasons[i].FirstParked, reasons[i].LastParked = time.Time{}, time.Time{}
			}
			require.Equal(t, []shownReason{{Reason: "no ink", Count: 3, First: 1}, {Reason: "no paper", Count: 2}}, reasons)

			nobody := &visitor{t: t, handler: v.handler, key: noKey}
			for _, route := range []string{"POST discard", "POST replay"} {
				require.Contains(t, v.call(route, ofWorkers("last", "1", "count", "1")...).Message, "is now 2 instead of 1")
				require.Contains(t, v.call(route, ofWorkers("last", "-1", "count", "0")...).Message, `got "-1"`)
				require.NotEmpty(t, nobody.call(route, ofWorkers("last", "1", "count", "2")...).Problem)
			}
			require.Empty(t, v.call("POST discard", ofWorkers("last", "0", "count", "1")...).Message)
			require.Contains(t, v.call("POST discard", ofWorkers("last", "0", "count", "1")...).Message, "is now 0 instead of 1")
			require.Equal(t, selection{Count: 2, Last: 2}, get[selection](v, "parked", ofWorkers("last", "2")...))
			require.Empty(t, v.call("POST replay", ofWorkers("last", "2", "count", "2")...).Message)
			v.requireDelivered(sub, 1, 2)
			v.awaitParked(2)

			all := get[selection](v, "parked", ofWorkers()...)
			require.Equal(t, selection{Count: 2, Last: 4, All: true}, all)
			v.park(sub, "while the user reads the question")
			require.Empty(t, v.call("POST discard", ofWorkers("last", strconv.FormatInt(all.Last, 10), "count", "2")...).Message)
			require.Empty(t, v.call("POST replay", ofWorkers("count", "1")...).Message)
			v.requireDelivered(sub, 5)
		})
	}
}

func TestAnOldServerReplaysOnlyAllMessages(t *testing.T) {
	v := signedIn(t, server.Dialect{}, false)
	sub := v.joinWorkers()
	v.park(sub, "a", "b")
	require.Contains(t, v.call("POST replay", ofWorkers("last", "0", "count", "1")...).Message, "before 20.6")
	require.Empty(t, v.call("POST replay", ofWorkers("last", "1", "count", "2")...).Message)
	v.requireDelivered(sub, 0, 1)
}

func TestAGroupHasItsCheckpointConsumersAndFilter(t *testing.T) {
	v := signedIn(t, server.Dialect261(), true)
	sub := v.joinWorkers()
	require.Empty(t, get[shownGroup](v, "group", ofWorkers()...).Checkpoint)
	v.write(jobs, plain(3)...)
	v.requireDelivered(sub, 0, 1)
	var g shownGroup
	require.Eventually(t, func() bool {
		g = get[shownGroup](v, "group", ofWorkers()...)
		return g.Checkpoint == "1" && g.Lag == 1
	}, 10*time.Second, time.Millisecond)
	require.False(t, g.LagIsLowerBound)
	require.WithinDuration(t, time.Now(), g.OldestWaiting, time.Minute)
	require.Empty(t, g.Filter)
	require.Len(t, g.Connections, 1)
	require.Equal(t, "admin", g.Connections[0].User)
	require.Equal(t, filepath.Base(os.Args[0]), g.Connections[0].Name)
	require.Equal(t, 1, g.Connections[0].InFlight)

	settings := persistent.DefaultSettings()
	settings.Where = eventstore.StreamPrefix("order-")
	require.NoError(t, persistent.Create(t.Context(), v.client, eventstore.AllStreams, "filtered", settings))
	g = get[shownGroup](v, "group", "stream", eventstore.AllStreams, "name", "filtered")
	require.Contains(t, g.Filter, "order-")
	require.NotEmpty(t, g.FilterRisk)
}
