package atomicstore_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/typed"
)

// openFolded returns a store that keeps the sum of all bids, and a snapshot every ten events.
func openFolded(t *testing.T, srv *eventstoretest.Server, snapshots string) *atomicstore.FoldedStore[LotEvent, int64] {
	t.Helper()
	s, err := atomicstore.NewFolded(srv.Client(t), atomicstore.FoldedConfig[LotEvent, int64]{
		Config: atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents},
		Fold: func(sum int64, e typed.Event[LotEvent]) int64 {
			return sum + e.Value.(BidPlaced).Cents
		},
		Snapshots: snapshots, SnapshotEvery: 10,
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

func placeFolded(t *testing.T, s *atomicstore.FoldedStore[LotEvent, int64], n int) {
	t.Helper()
	for range n {
		_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, func(context.Context, int64) error { return nil })
		require.NoError(t, err)
	}
}

func requireSum(t *testing.T, s *atomicstore.FoldedStore[LotEvent, int64], want int64) {
	t.Helper()
	sum, err := s.State(t.Context(), "1")
	require.NoError(t, err)
	require.Equal(t, want, sum)
	_, err = s.StoreIfValid(t.Context(), "1", BidPlaced{1}, func(_ context.Context, sum int64) error {
		require.Equal(t, want, sum)
		return errRejected
	})
	require.Equal(t, errRejected, err)
}

func TestAFoldedState(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := openFolded(t, srv, "")
		requireSum(t, s, 0)
		for i := range int64(5) {
			result, err := s.StoreIfValid(t.Context(), "1", BidPlaced{i}, func(context.Context, int64) error { return nil })
			require.NoError(t, err)
			require.Equal(t, i*(i+1)/2, result.State)
			require.Equal(t, i, result.Stored[0].Event.Number)
		}
		requireSum(t, s, 10)
		requireSum(t, openFolded(t, srv, ""), 10)
	})
}

// A new process reads the snapshot and the events after it.
func TestSnapshots(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := openFolded(t, srv, "lotsum")
		placeFolded(t, s, 1234)
		e, err := srv.Client(t).LastEvent(t.Context(), "lotsum-1")
		require.NoError(t, err)
		var stored struct{ Event, State int64 }
		require.NoError(t, json.Unmarshal(e.Event.Data, &stored))
		require.Equal(t, [2]int64{1229, 1230}, [2]int64{stored.Event, stored.State})
		_, err = srv.Client(t).ReadEvent(t.Context(), "lotsum-1", eventstore.At(e.Event.Number-1))
		require.ErrorIs(t, err, eventstore.ErrEventNotFound, "only the last snapshot is kept")

		reads := countReads(t, srv)
		requireSum(t, openFolded(t, srv, "lotsum"), 1234)
		require.Equal(t, []int64{1229, 1233}, reads(), "State, and the check of the rejection")

		reads = countReads(t, srv)
		requireSum(t, openFolded(t, srv, "lotcount"), 1234)
		require.Zero(t, reads()[0], "another category has no snapshots yet")
	})
}

// A snapshot that does not belong to the events of the scope is not used.
func TestSnapshotsThatAreNotUsed(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		placeFolded(t, openFolded(t, srv, "lotsum"), 15)
		client := srv.Client(t)
		for name, data := range map[string]string{
			"no JSON":          "{",
			"another event id": `{"event":9,"id":"11111111-1111-1111-1111-111111111111","state":1000}`,
			"no such event":    `{"event":99,"id":"11111111-1111-1111-1111-111111111111","state":1000}`,
			"negative event":   `{"event":-1,"state":1000}`,
		} {
			_, err := client.AppendOne(t.Context(), "lotsum-1", eventstore.Any, eventstore.EventData{Type: "snapshot", JSON: true, Data: []byte(data)})
			require.NoError(t, err)
			sum, err := openFolded(t, srv, "lotsum").State(t.Context(), "1")
			require.NoError(t, err, name)
			require.EqualValues(t, 15, sum, name)
		}
		_, err := client.Delete(t.Context(), "lot-1", eventstore.Any)
		require.NoError(t, err)
		requireSum(t, openFolded(t, srv, "lotsum"), 0)
	})
}

// A request is accepted, although its snapshot cannot be stored.
func TestASnapshotThatIsLost(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s := openFolded(t, srv, "lotsum")
		placeFolded(t, s, 9)
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			var m messages.Append
			if f.Command == messages.WriteEvents && m.Decode(f.Body, nil) == nil && m.Stream == "lotsum-1" {
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		placeFolded(t, s, 5)
		requireSum(t, openFolded(t, srv, "lotsum"), 14)
	})
}

func TestARepeatedRequestOfAFoldedScope(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		id := atomicstore.RequestID("order 17")
		s := openFolded(t, srv, "lotsum")
		placeFolded(t, s, 1500)
		_, err := s.StoreIfValid(t.Context(), "1", BidPlaced{100}, func(context.Context, int64) error { return nil }, id)
		require.NoError(t, err)
		placeFolded(t, s, 999)
		for _, s := range []*atomicstore.FoldedStore[LotEvent, int64]{s, openFolded(t, srv, "lotsum")} {
			result, err := s.StoreIfValid(t.Context(), "1", BidPlaced{100}, func(context.Context, int64) error { return errRejected }, id)
			require.NoError(t, err)
			require.True(t, result.Repeated)
			require.EqualValues(t, 1600, result.State)
			require.Len(t, result.Stored, 1)
			require.EqualValues(t, 1500, result.Stored[0].Event.Number)
		}
	})
}

func TestArgumentsOfAFoldedStore(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		client := srv.Client(t)
		fold := func(sum int64, _ typed.Event[LotEvent]) int64 { return sum }
		lots := atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents}
		for want, cfg := range map[string]atomicstore.FoldedConfig[LotEvent, int64]{
			"Fold is nil":            {Config: lots},
			"SnapshotEvery must":     {Config: lots, Fold: fold, SnapshotEvery: -1},
			"Snapshots must differ":  {Config: lots, Fold: fold, Snapshots: "lot"},
			`Snapshots: invalid arg`: {Config: lots, Fold: fold, Snapshots: "lot-sum"},
			"Events is nil":          {Fold: fold},
		} {
			_, err := atomicstore.NewFolded(client, cfg)
			require.ErrorIs(t, err, eventstore.ErrArgument)
			require.ErrorContains(t, err, want)
		}
	})
}

// A state whose JSON has not all fields would be another one after a restart.
func TestAStateThatSnapshotsCannotStoreIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		type state struct{ cents int64 }
		cfg := atomicstore.FoldedConfig[LotEvent, state]{
			Config: atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents},
			Fold:   func(s state, e typed.Event[LotEvent]) state { return state{s.cents + e.Value.(BidPlaced).Cents} },
		}
		s, err := atomicstore.NewFolded(srv.Client(t), cfg)
		require.NoError(t, err, "without snapshots, any state is fine")
		require.NoError(t, s.Close())
		cfg.Snapshots = "lotstate"
		_, err = atomicstore.NewFolded(srv.Client(t), cfg)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, "state.cents: export it")
	})
}

func TestADeletedStreamOfSnapshotsGetsItsLimitBack(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		c, s := srv.Client(t), openFolded(t, srv, "lotsum")
		placeFolded(t, s, 10)
		_, err := c.Delete(t.Context(), "lotsum-1", eventstore.Any)
		require.NoError(t, err)
		placeFolded(t, s, 20)
		m, err := c.Metadata(t.Context(), "lotsum-1")
		require.NoError(t, err)
		require.EqualValues(t, 1, m.MaxCount)
	})
}

func TestACanceledRequestDoesNotBlameTheSnapshots(t *testing.T) {
	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		var log locked.Text
		client := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
		s, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[LotEvent, int64]{
			Config: atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents},
			Fold:   func(count int64, _ typed.Event[LotEvent]) int64 { return count + 1 }, Snapshots: "sums", SnapshotEvery: 1,
		})
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents && bytes.Contains(f.Body, []byte("sums-1")) {
				cancel()
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		for ctx.Err() == nil {
			_, _ = s.StoreIfValid(ctx, "1", BidPlaced{1}, func(context.Context, int64) error { return nil })
		}
		require.NoError(t, s.Close())
		require.Empty(t, log.String())
	})
}
