package rules

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// serverLead is how far the clock of the server is ahead in these tests.
const serverLead = time.Minute

// timeCell runs a test with a client over gRPC, which Transact needs, and a server whose clock is ahead.
func timeCell(t *testing.T, row, column string, test func(*testing.T, *eventstore.Client)) {
	cfg := server.Config{Dialect: must(server.ParseDialect("26.1")), Now: func() time.Time { return time.Now().Add(serverLead) }}
	cfg.Dialect.TLS = false

	serverCell(t, row, column, func(t *testing.T, srv *eventstoretest.Server) {
		c := must(eventstore.Connect(t.Context(), srv.GRPCURL(), quiet, eventstore.WithDialer(srv.Dial)))
		t.Cleanup(func() { _ = c.Close() })
		test(t, c)
	}, eventstoretest.NoAuth(), eventstoretest.WithServer(cfg))
}

func addTime(times []time.Time, e typed.Event[bid]) []time.Time {
	return append(times, e.Event.Created)
}

func timesView(storage eventsrc.Storage) *eventsrc.View[bid, []time.Time] {
	return eventsrc.NewView(eventsrc.NewStream(storage, "lot", bidEvents), eventsrc.ViewConfig[bid, []time.Time]{Evolve: addTime})
}

func timesOf(events []typed.Event[bid]) (times []time.Time) {
	for _, e := range events {
		times = addTime(times, e)
	}
	return times
}

func oneBid[S any](S) ([]bid, error) { return []bid{{}}, nil }

// timeWriters starts a process. Its function stores a bid in lot-1, and returns the times that its own state then has.
var timeWriters = map[string]func(context.Context, *eventstore.Client) func() []time.Time{
	"Update": func(ctx context.Context, c *eventstore.Client) func() []time.Time {
		view := timesView(eventsrc.On(c))
		return func() []time.Time { return must(view.Update(ctx, "1", oneBid)).Value }
	},
	"Save": func(ctx context.Context, c *eventstore.Client) func() []time.Time {
		stream := eventsrc.NewStream(eventsrc.On(c), "lot", bidEvents)
		view := eventsrc.NewView(stream, eventsrc.ViewConfig[bid, []time.Time]{Evolve: addTime})
		return func() (seen []time.Time) {
			must(stream.Save(ctx, "1", stream.Insert(bid{}), view.If("1", func(times []time.Time) error {
				seen = times
				return nil
			})))
			return seen
		}
	},
	"Transact": func(ctx context.Context, c *eventstore.Client) func() []time.Time {
		storage := eventsrc.On(c)
		view := timesView(storage)
		return func() (seen []time.Time) {
			must(eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
				view.Emit(tx, "1", bid{})
				view.Emit(tx, "2", bid{})
				state, err := view.Read(tx, "1")
				seen = state.Value
				return err
			}))
			return seen
		}
	},
	"FoldedStore": func(ctx context.Context, c *eventstore.Client) func() []time.Time {
		cfg := atomicstore.Config[bid]{Category: "lot", Events: bidEvents}
		store := must(atomicstore.NewFolded(c, atomicstore.FoldedConfig[bid, []time.Time]{Config: cfg, Fold: addTime}))
		return func() []time.Time {
			return must(store.StoreIfValid(ctx, "1", bid{}, func(context.Context, []time.Time) error { return nil })).State
		}
	},
	"Store": func(ctx context.Context, c *eventstore.Client) func() []time.Time {
		store := must(atomicstore.New(c, atomicstore.Config[bid]{Category: "lot", Events: bidEvents}))
		return func() []time.Time {
			return timesOf(must(store.StoreIfValid(ctx, "1", bid{}, func(context.Context, []typed.Event[bid]) error { return nil })).Events)
		}
	},
}

func TestEveryReaderGetsTheTimeThatTheWriterHasSeen(t *testing.T) {
	for column, startWriter := range timeWriters {
		timeCell(t, "three bids", column, func(t *testing.T, c *eventstore.Client) {
			ctx := t.Context()
			addBids(t, c, 1) // like an event of an older release, which has only the time of the server
			want := []time.Time{must(c.LastEvent(ctx, "lot-1")).Event.Created}

			place := startWriter(ctx, c)
			for range 3 {
				time.Sleep(2*serverLead + 1)
				want = append(want, time.Now().UTC())
				require.Equal(t, want, place(), "the writer")
			}

			other := timesView(eventsrc.On(c))
			latest := must(other.Get(ctx, "1"))
			require.Equal(t, want, latest.Value, "another process")
			require.Equal(t, want[3], latest.Time)
			require.EqualValues(t, 2, must(other.AtTime(ctx, "1", want[2])).Sequence)
			require.EqualValues(t, 1, must(other.AtTime(ctx, "1", want[2].Add(-1))).Sequence)
			require.Equal(t, want[3], must(bidEvents.Decode(must(c.LastEvent(ctx, "lot-1")))).Event.Created, "a typed reader")

			time.Sleep(time.Hour)
			moved := eventsrc.Memory()
			for _, err := range eventsrc.CopyStreams(ctx, moved, eventsrc.On(c).(eventsrc.Lister), "lot") {
				require.NoError(t, err)
			}
			require.Equal(t, want[1:], must(timesView(moved).Get(ctx, "1")).Value[1:], "after a move of the data")
		})
	}
}

func TestAValueHasTheTimeOfItsWriter(t *testing.T) {
	timeCell(t, "one value", "Values", func(t *testing.T, c *eventstore.Client) {
		want := time.Now().UTC()
		change := must(eventsrc.NewValues[int](eventsrc.On(c), "lot").Save(t.Context(), "1", eventsrc.Put(7)))
		require.Equal(t, want, change.New.Time)
		require.Equal(t, want, must(eventsrc.NewValues[int](eventsrc.On(c), "lot").Get(t.Context(), "1")).Time)
	})
}

func TestAnEventAfterAConflictGetsANewTime(t *testing.T) {
	timeCell(t, "a conflict", "Update", func(t *testing.T, c *eventstore.Client) {
		rival := timeWriters["Update"](t.Context(), c)
		after := must(timesView(eventsrc.On(c)).Update(t.Context(), "1", func(times []time.Time) ([]bid, error) {
			if len(times) == 0 {
				rival()
			}
			time.Sleep(time.Second)
			return []bid{{}}, nil
		}))

		require.Len(t, after.Value, 2)
		require.Equal(t, time.Now().UTC(), after.Value[1])
		require.Equal(t, after.Value, must(timesView(eventsrc.On(c)).Get(t.Context(), "1")).Value)
	})
}

func TestMetadataThatCannotHoldATimeLeavesEveryoneWithThatOfTheServer(t *testing.T) {
	binary := func(events typed.NewEvents) typed.NewEvents {
		events = slices.Clone(events)
		events[0].Metadata = []byte{0, 1, 2}
		return events
	}

	timeCell(t, "binary metadata", "Update", func(t *testing.T, c *eventstore.Client) {
		view := timesView(eventsrc.On(c))
		first := must(view.Update(t.Context(), "1", oneBid, binary))
		stored := must(c.LastEvent(t.Context(), "lot-1")).Event
		require.Equal(t, []byte{0, 1, 2}, stored.Metadata)
		require.Equal(t, []time.Time{stored.Created}, first.Value)

		second := must(view.Update(t.Context(), "1", oneBid))
		require.Equal(t, []time.Time{stored.Created, time.Now().UTC()}, second.Value)
	})
}

func TestTheStoredFormOfTheTime(t *testing.T) {
	for column, startWriter := range timeWriters {
		timeCell(t, "metadata", column, func(t *testing.T, c *eventstore.Client) {
			time.Sleep(1500 * time.Millisecond)
			startWriter(t.Context(), c)()
			metadata := must(c.LastEvent(t.Context(), "lot-1")).Event.Metadata
			require.Regexp(t, `"eventsrcTime": ?"2000-01-01T00:00:01.5Z"`, string(metadata))
		})
	}
}
