package admin_test

import (
	"io"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// The settings that a server reports create the same group again.
func TestGroupSettingsForCreate(t *testing.T) {
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithCredentials("admin", "changeit"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	a, err := admin.New(srv.HTTPURL(), eventstore.WithCredentials("admin", "changeit"))
	require.NoError(t, err)

	other := persistent.Settings{
		From: eventstore.At(7), RawLinks: true, MessageTimeout: persistent.Never, MaxRetries: 3, Buffer: 60, ReadBatch: 10, LiveBuffer: 50,
		CheckpointAfter: 900 * time.Millisecond, CheckpointMin: 2, CheckpointMax: 20, MaxSubscribers: 5,
		Strategy: persistent.StrategyPinned, ExtraStatistics: true,
	}
	never := persistent.DefaultSettings()
	never.CheckpointAfter = persistent.Never
	require.Equal(t, eventstore.End, admin.GroupSettings{StartFrom: -1}.ForCreate().From)
	for name, want := range map[string]persistent.Settings{"default": persistent.DefaultSettings(), "other": other, "never": never} {
		require.NoError(t, persistent.Create(t.Context(), c, "orders", name, want))
		g, err := a.Group(t.Context(), "orders", name)
		require.NoError(t, err)
		require.Equal(t, want, g.Settings.ForCreate(), name)
		require.NoError(t, persistent.Create(t.Context(), c, "copies", name, g.Settings.ForCreate()))
	}
}

// Older versions of package persistent sent a message timeout of 0 for Never. The timeout is now the longest one, and
// both mean Never.
func TestBothTimeoutsOfNeverAreNever(t *testing.T) {
	for _, timeout := range []time.Duration{0, math.MaxInt32 * time.Millisecond} {
		s := admin.GroupSettings{MessageTimeout: timeout}
		require.Equal(t, persistent.Never, s.ForCreate().MessageTimeout, timeout)
	}
	s := admin.GroupSettings{MessageTimeout: time.Millisecond}
	require.Equal(t, time.Millisecond, s.ForCreate().MessageTimeout)
}

// Servers from 21.6 on send the event number 0 where older ones send -1, because there is no such event. The replies
// "20.10" and "23.10" are parts of real ones.
func TestNumbersBeforeTheFirstCheckpoint(t *testing.T) {
	for name, tt := range map[string]struct {
		reply           string
		processed, last int64
	}{
		"20.10": {`"lastProcessedEventNumber": -1, "lastKnownEventNumber": 3`, -1, 3},
		"23.10": {`"lastProcessedEventNumber": 0, "lastCheckpointedEventPosition": null,
			"lastKnownEventNumber": 3, "lastKnownEventPosition": "3"`, -1, 3},
		"21.6": {`"lastProcessedEventNumber": 0, "lastProcessedEventPosition": null,
			"lastKnownEventNumber": 3, "lastKnownEventPosition": "3"`, -1, 3},
		"a checkpoint at the first event": {`"lastProcessedEventNumber": 0, "lastCheckpointedEventPosition": "0",
			"lastKnownEventNumber": 3, "lastKnownEventPosition": "3"`, 0, 3},
		"an empty stream": {`"lastProcessedEventNumber": 0, "lastCheckpointedEventPosition": null,
			"lastKnownEventNumber": 0, "lastKnownEventPosition": null`, -1, -1},
		"a group on $all": {`"eventStreamId": "$all", "lastProcessedEventNumber": 0, "lastCheckpointedEventPosition": null,
			"lastKnownEventNumber": 0, "lastKnownEventPosition": "C:1512/P:1512"`, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			a := canned(t, func(w http.ResponseWriter, r *http.Request) {
				if strings.HasSuffix(r.URL.Path, "/info") {
					_, _ = io.WriteString(w, "{"+tt.reply+"}")
				} else {
					_, _ = io.WriteString(w, "[{"+tt.reply+"}]")
				}
			})
			one, err := a.Group(t.Context(), "s", "g")
			require.NoError(t, err)
			all, err := a.Groups(t.Context())
			require.NoError(t, err)
			for _, g := range append(all, one) {
				require.Equal(t, tt.processed, g.LastProcessed)
				require.Equal(t, tt.last, g.LastKnown)
				require.True(t, g.LagIsLowerBound(), "the stream cannot be read")
			}
		})
	}
}

// The server writes no checkpoint for fewer than 10 messages, and a group reads no more events than its buffer holds.
func TestLagIsWhatIsNotAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		c, a := srv.Client(t), srv.Admin(t)
		_, err := c.Append(t.Context(), "orders", eventstore.NoStream, slices.Repeat([]eventstore.EventData{{Type: "placed"}}, 9))
		require.NoError(t, err)
		requireLag := func(name string, want int64) {
			t.Helper()
			time.Sleep(100 * time.Millisecond) // acknowledgements wait for others
			g, err := a.Group(t.Context(), "orders", name)
			require.NoError(t, err)
			require.Equal(t, want, g.Lag(), name)
			all, err := a.Groups(t.Context())
			require.NoError(t, err)
			require.Equal(t, want, all[slices.IndexFunc(all, func(g admin.Group) bool { return g.Name == name })].Lag(), "%s in a list", name)
		}
		small := persistent.DefaultSettings()
		small.From, small.Buffer, small.ReadBatch = eventstore.At(2), 3, 2
		require.NoError(t, persistent.Create(t.Context(), c, "orders", "behind", small))
		requireLag("behind", 7)

		require.NoError(t, persistent.Create(t.Context(), c, "orders", "live", persistent.DefaultSettings()))
		requireLag("live", 9)
		s, err := persistent.Join(t.Context(), c, persistent.Config{Stream: "orders", Group: "live", Window: 4})
		require.NoError(t, err)
		for left := int64(8); left >= 0; left-- {
			m, err := s.Recv(t.Context())
			require.NoError(t, err)
			require.NoError(t, m.Ack(t.Context()))
			requireLag("live", left)
		}
		require.NoError(t, s.Close())
		requireLag("live", 0)
	})
}

// Servers report the positions of a group on $all as strings, and 0 for its event numbers.
func TestPositionsOfAGroupOnAll(t *testing.T) {
	for start, want := range map[string]eventstore.Checkpoint{
		"C:0/P:0": eventstore.Start, "C:-1/P:-1": eventstore.End, "C:9/P:7": eventstore.AtPosition(eventstore.Position{Commit: 9, Prepare: 7}),
	} {
		g, err := canned(t, func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, `{"eventStreamId": "$all", "config": {"startFrom": 0, "startPosition": "`+start+`"},
				"lastCheckpointedEventPosition": "C:30/P:20", "lastKnownEventPosition": "C:1512/P:1512"}`)
		}).Group(t.Context(), eventstore.AllStreams, "g")
		require.NoError(t, err)
		require.Equal(t, want, g.Settings.ForCreate().From)
		require.Equal(t, eventstore.Position{Commit: 30, Prepare: 20}, g.LastProcessedPosition)
		require.Equal(t, eventstore.Position{Commit: 1512, Prepare: 1512}, g.LastKnownPosition)
	}
}
