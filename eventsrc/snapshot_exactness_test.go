package eventsrc_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/shapes"
	"github.com/goeventstore/eventstore/typed"
)

// withClient runs a test in virtual time. log has the warnings of the client.
func withClient(t *testing.T, test func(t *testing.T, client *eventstore.Client, log *bytes.Buffer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		log := new(bytes.Buffer)
		logger := slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		test(t, eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithLogger(logger)), log)
	})
}

// viewAndFold returns a new view and a new folded store of the category c, which store a snapshot after each event.
func viewAndFold[E, A any](
	t *testing.T, client *eventstore.Client, events *typed.Registry[E], evolve func(A, typed.Event[E]) A,
) (*eventsrc.View[E, A], *atomicstore.FoldedStore[E, A]) {
	t.Helper()
	folded, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[E, A]{
		Config: atomicstore.Config[E]{Category: "c", Events: events}, Fold: evolve, Snapshots: "state", SnapshotEvery: 1,
	})
	require.NoError(t, err)
	return eventsrc.NewView(eventsrc.NewStream(eventsrc.On(client), "c", events), eventsrc.ViewConfig[E, A]{
		Name: "v", Evolve: evolve, Snapshots: eventsrc.SnapshotsOn(client), SnapshotEvery: 1,
	}), folded
}

// addToBoth stores an event with the folded store, and lets the view read it.
func addToBoth[E, A any](t *testing.T, view *eventsrc.View[E, A], folded *atomicstore.FoldedStore[E, A], key string, event E) {
	t.Helper()
	_, err := folded.StoreIfValid(t.Context(), key, event, func(context.Context, A) error { return nil })
	require.NoError(t, err)
	_, err = view.Get(t.Context(), key)
	require.NoError(t, err)
}

func requireBoth[E, A any](t *testing.T, view *eventsrc.View[E, A], folded *atomicstore.FoldedStore[E, A], key string, want A) {
	t.Helper()
	now, err := view.Get(t.Context(), key)
	require.NoError(t, err)
	require.Equal(t, want, now.Value, "the view of %s", key)
	state, err := folded.State(t.Context(), key)
	require.NoError(t, err)
	require.Equal(t, want, state, "the folded store of %s", key)
}

// shaped has a pointer to a value of the type shapedType, which a test makes while it runs.
type shaped struct{ value any }

var shapedType reflect.Type

func (s shaped) MarshalJSON() ([]byte, error) { return json.Marshal(s.value) }

func (s *shaped) UnmarshalJSON(data []byte) error {
	s.value = reflect.New(shapedType).Interface()
	return json.Unmarshal(data, s.value)
}

func TestValuesOfAnyShapeAreTheSameAfterARestart(t *testing.T) {
	for seed := range uint64(2) {
		withClient(t, func(t *testing.T, client *eventstore.Client, log *bytes.Buffer) {
			g, restored := shapes.New(seed), 0
			for i := range 150 {
				shapedType = g.Type()
				want, calls, key := shaped{g.Value(shapedType).Addr().Interface()}, 0, string(rune('Ā'+i))
				evolve := func(shaped, accountEvent) shaped { calls++; return want }
				view, folded := viewAndFold(t, client, accountEvents, evolve)
				log.Reset()
				addToBoth(t, view, folded, key, AccountEvent(Deposited{1}))

				calls = 0
				view, folded = viewAndFold(t, client, accountEvents, evolve)
				now, err := view.Get(t.Context(), key)
				require.NoError(t, err)
				state, err := folded.State(t.Context(), key)
				require.NoError(t, err)
				require.True(t, reflect.DeepEqual(want, now.Value), "the view: %v", shapedType)
				require.True(t, reflect.DeepEqual(want, state), "the folded store: %v", shapedType)
				require.Equal(t, calls > 0, log.Len() > 0, "a warning says why there is no snapshot: %v: %s", shapedType, log)
				if calls == 0 {
					restored++
				}
			}
			require.Positive(t, restored)
		})
	}
}

func TestAnEpochMustBeExact(t *testing.T) {
	withClient(t, func(t *testing.T, client *eventstore.Client, log *bytes.Buffer) {
		type meeting struct{ Next time.Time }
		view, folded := viewAndFold(t, client, accountEvents, func(_ meeting, e accountEvent) meeting {
			return meeting{e.Event.Created.In(time.FixedZone("CET", 3600))}
		})
		addToBoth(t, view, folded, "7", AccountEvent(Deposited{1}))
		require.Equal(t, 2, bytes.Count(log.Bytes(), []byte("meeting.Next loses its time zone")))
		_, err := view.Epoch(t.Context(), "7")
		require.ErrorIs(t, err, eventstore.ErrArgument)
	})
}

// The process that stores an event knows only its own time, so all readers get that.
func TestASnapshotHasTheTimesOfTheWriter(t *testing.T) {
	withClient(t, func(t *testing.T, client *eventstore.Client, _ *bytes.Buffer) {
		time.Sleep(time.Nanosecond) // less than the server stores
		created := func(_ int64, e accountEvent) int64 { return e.Event.Created.UnixNano() }
		view, folded := viewAndFold(t, client, accountEvents, created)
		addToBoth(t, view, folded, "7", AccountEvent(Deposited{1}))
		view, folded = viewAndFold(t, client, accountEvents, created)
		requireBoth(t, view, folded, "7", time.Now().UnixNano())
	})
}

func TestSnapshotsOfOtherEventTypesAreOnlyUsedForDeletedEvents(t *testing.T) {
	withClient(t, func(t *testing.T, client *eventstore.Client, _ *bytes.Buffer) {
		type wrong struct {
			Cents int64 `json:"amount"`
		}
		sum := func(n int64, e typed.Event[any]) int64 { return n + reflect.ValueOf(e.Value).Field(0).Int() }
		before := typed.NewRegistry[any](typed.JSON[wrong]("money-deposited")).Skip(nil)
		for key, first := range map[string]AccountEvent{"whole": Deposited{5}, "cut": Deposited{5}, "skipped": Withdrawn{5}} {
			_, err := client.Append(t.Context(), "c-"+key, eventstore.Any, accountEvents.Encode(first))
			require.NoError(t, err)
			view, folded := viewAndFold(t, client, before, sum)
			addToBoth(t, view, folded, key, any(wrong{1}))
			if key != "whole" {
				require.NoError(t, client.TruncateBefore(t.Context(), "c-"+key, 1))
			}
		}
		view, folded := viewAndFold(t, client, typed.NewRegistry[any](typed.JSON[Deposited]("money-deposited")), sum)
		requireBoth(t, view, folded, "whole", 5)
		requireBoth(t, view, folded, "cut", 1)

		view, folded = viewAndFold(t, client, typed.NewRegistry[any](typed.JSON[wrong]("money-deposited"), typed.JSON[Withdrawn]("money-withdrawn")), sum)
		_, err := view.Get(t.Context(), "skipped")
		require.ErrorIs(t, err, eventsrc.ErrTruncated)
		_, err = folded.State(t.Context(), "skipped")
		require.ErrorIs(t, err, atomicstore.ErrTruncated)
	})
}

// storeOld stores a value like an earlier release: as a snapshot and an epoch of the view v, and as a folded state. It includes
// all events of the key. version is that of a new snapshot of the view.
func storeOld(t *testing.T, client *eventstore.Client, category, key, version, value string) {
	t.Helper()
	last, err := client.LastEvent(t.Context(), category+"-"+key)
	require.NoError(t, err)
	parts := strings.Split(version, ".")
	for kind, n := range map[string]int{"snapshot": 3, "epoch": 2} {
		require.NoError(t, eventsrc.SnapshotsOn(client).Store(t.Context(), category+"_v_"+kind+"-"+key, eventsrc.Snapshot{
			Sequence: last.Event.Number, Event: last.Event.ID, Version: strings.Join(parts[:n], "."),
			Values: map[string]eventsrc.SnapshotValue{"": {Value: json.RawMessage(value)}},
		}, 10))
	}
	state := map[string]any{"event": last.Event.Number, "id": last.Event.ID, "state": json.RawMessage(value)}
	_, err = client.AppendOne(t.Context(), "state-"+key, eventstore.Any, eventstore.JSONEvent("snapshot", state))
	require.NoError(t, err)
}

// versionIn returns the version of the last snapshot in a stream.
func versionIn(t *testing.T, client *eventstore.Client, stream string) string {
	t.Helper()
	e, err := client.LastEvent(t.Context(), stream)
	require.NoError(t, err)
	var s eventsrc.Snapshot
	require.NoError(t, e.Event.Decode(&s))
	return s.Version
}

func TestOldSnapshotsOfATypeThatCanLoseSomethingAreNotUsed(t *testing.T) {
	withClient(t, func(t *testing.T, client *eventstore.Client, _ *bytes.Buffer) {
		type cart struct {
			Items []int `json:",omitempty"`
		}
		evolve := func(cart, accountEvent) cart { return cart{[]int{1}} }
		view, folded := viewAndFold(t, client, accountEvents, evolve)
		addToBoth(t, view, folded, "1", AccountEvent(Deposited{1}))
		_, err := client.Append(t.Context(), "c-2", eventstore.Any, accountEvents.Encode(Deposited{1}))
		require.NoError(t, err)
		storeOld(t, client, "c", "2", versionIn(t, client, "c_v_snapshot-1"), `{}`)
		requireBoth(t, view, folded, "2", cart{[]int{1}})
	})
}

func TestViewsWithUnderscoresKeepTheirOwnEpochs(t *testing.T) {
	withClient(t, func(t *testing.T, client *eventstore.Client, _ *bytes.Buffer) {
		view := func(category, name string) accountView {
			return eventsrc.NewView(eventsrc.NewStream(eventsrc.On(client), category, accountEvents),
				accountConfig{Name: name, Evolve: evolve, Snapshots: eventsrc.SnapshotsOn(client)})
		}
		for _, key := range []string{"new", "old"} {
			_, err := view("a_b", "v").Update(t.Context(), key, store(Deposited{1}, Deposited{2}))
			require.NoError(t, err)
		}
		_, err := view("a_b", "v").Epoch(t.Context(), "new")
		require.NoError(t, err)
		storeOld(t, client, "a_b", "old", versionIn(t, client, "a_b_v_snapshot3-new"), `{"Cents":3}`)
		require.NoError(t, client.TruncateBefore(t.Context(), "a_b-old", 1))
		require.NoError(t, client.TruncateBefore(t.Context(), "a_b_v_snapshot-old", 1))

		for _, key := range []string{"new", "old"} {
			other := view("a", "b_v")
			none, err := other.Get(t.Context(), key, eventsrc.Stored())
			require.NoError(t, err)
			require.False(t, none.Exists())
			_, err = other.Update(t.Context(), key, store(Deposited{100}))
			require.NoError(t, err)
			for range 11 {
				_, err = other.Epoch(t.Context(), key)
				require.NoError(t, err)
			}
			_, err = other.Refresh(t.Context(), key)
			require.NoError(t, err)
			now, err := view("a_b", "v").Get(t.Context(), key)
			require.NoError(t, err)
			require.EqualValues(t, 3, now.Value.Cents, key)
		}
	})
}
