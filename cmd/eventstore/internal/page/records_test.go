package page

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/testsaga"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// listAll returns the events of all pages of $all.
func (v *visitor) listAll(from string, params ...string) (all []shownEvent) {
	v.t.Helper()
	for page := (reply{eventList: eventList{Next: from}}); !page.End; {
		page = v.call("GET events", append(params, "stream", "$all", "from", page.Next)...)
		require.Empty(v.t, page.Message)
		all = append(all, page.Events...)
	}
	return all
}

func typesOf(events []shownEvent) (types []string) {
	for _, e := range events {
		types = append(types, e.Type)
	}
	return types
}

func rawJSON(typ, data string) eventstore.EventData {
	return eventstore.EventData{Type: typ, JSON: true, Data: []byte(data)}
}

// writeLibraryRecords uses each part of the library that stores records. Its only other events have the type "placed".
func (v *visitor) writeLibraryRecords() {
	t := v.t
	t.Helper()
	type placed struct{}
	lots, err := atomicstore.NewFolded(v.client, atomicstore.FoldedConfig[placed, int]{
		Config:    atomicstore.Config[placed]{Category: "lot", Events: typed.NewRegistry[placed](typed.JSON[placed]("placed"))},
		Fold:      func(n int, _ typed.Event[placed]) int { return n + 1 },
		Snapshots: "sums", SnapshotEvery: 1,
	})
	require.NoError(t, err)
	defer func() { require.NoError(t, lots.Close()) }()
	_, err = lots.StoreIfValid(t.Context(), "1", placed{}, func(context.Context, int) error { return nil })
	require.NoError(t, err)

	require.NoError(t, eventsrc.SnapshotsOn(v.client).Store(t.Context(), "lot_Lot_snapshot-1", eventsrc.Snapshot{}, 1))
	keys := typed.StreamKeys(v.client, "keys")
	_, err = keys.Key(t.Context(), "ada")
	require.NoError(t, err)
	require.NoError(t, keys.Erase(t.Context(), "ada"))

	store := listener.StreamStore(v.client, "saga-")
	require.NoError(t, store.Save(t.Context(), "imported", eventstore.After(3)))
	for _, cfg := range []listener.Config{{Name: "single", Report: true}, {Name: "parted", Partitions: 2}} {
		cfg.Stream = "lot-1"
		cfg.Store = store
		cfg.OnFailure = listener.RetryThenHold(1)
		l, err := listener.New(v.client, cfg, func(context.Context, eventstore.ResolvedEvent) error { return errors.New("no") })
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- l.Run(ctx) }()
		require.Eventually(t, func() bool { return l.Status().Held != nil }, time.Minute, time.Millisecond)
		stop()
		require.NoError(t, <-ended)
	}
	require.Eventually(t, func() bool {
		_, err := v.client.LastEvent(t.Context(), "sums-1")
		return err == nil
	}, time.Minute, time.Millisecond)

	// Chief is a module of its own, so these are copies.
	v.write("bank~readside~sums~0~0", rawJSON("checkpoint", `{"owner":"a"}`))
	v.write("bank~readsides", rawJSON("readsides", `{}`))
	v.write("bank~readside~processes", rawJSON("process", `{}`))
	v.write("bank~compaction", rawJSON("compaction", `{}`))
	v.write("bank~scavenges", rawJSON("scavenged", `{}`))
}

// The checkpoints of one idle saga filled the first screen of "All events".
func TestAllEventsHidesLibraryRecords(t *testing.T) {
	overBoth(t, func(t *testing.T, v *visitor) {
		head := v.call("GET events", "stream", "$all").Head
		v.writeLibraryRecords()
		require.Equal(t, []string{"placed"}, typesOf(v.listAll("end")))
		require.Equal(t, []string{"placed"}, typesOf(v.listAll(head, "forward", "1")), "as a live view asks")
		records := []string{"checkpoint", "listener-held", "snapshot", "personal-key", "personal-key-erased", "process"}
		require.Subset(t, typesOf(v.listAll("end", "system", "1")), records)

		require.Empty(t, v.listAll("end", "prefix", "s"))
		require.Empty(t, v.listAll("end", "type", "c"))
		require.NotEmpty(t, v.listAll("end", "prefix", "saga-"))
		require.NotEmpty(t, v.listAll("end", "type", "checkpoint"))
		require.NotEmpty(t, v.call("GET events", "stream", "saga-single").Events)
	})
}

// writeSagaRecords runs a saga until it has stored each kind of record. It also stores four events of lots and payments.
func (v *visitor) writeSagaRecords() {
	t := v.t
	t.Helper()
	house := testsaga.New(v.client, new(testsaga.Faults))
	s, err := saga.New(t.Context(), v.client, saga.Config{Name: "sale"}, house.Charge(), house.Sell(), house.Close())
	require.NoError(t, err)
	require.NoError(t, house.Add(t.Context(), "1", testsaga.Opened{}, testsaga.Withdrawn{}, testsaga.Won{}))

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	ended := make(chan error)
	go func() { ended <- s.Run(ctx) }()
	err = s.WaitIdle(ctx)
	stop()
	require.NoError(t, errors.Join(err, <-ended))
}

func TestAllEventsHidesTheRecordsOfASaga(t *testing.T) {
	overBoth(t, func(t *testing.T, v *visitor) {
		v.writeSagaRecords()
		require.Equal(t, []string{"charged", "won", "withdrawn", "opened"}, typesOf(v.listAll("end")))
		require.Empty(t, v.listAll("end", "prefix", "saga"))
		require.Subset(t, typesOf(v.listAll("end", "system", "1")), []string{"$saga-steps", "$saga-noop", "$saga-deadlines"})
		require.Equal(t, []string{"$saga-noop"}, typesOf(v.listAll("end", "prefix", "saga_noop")))

		v.write("saga_book-1", rawJSON("told", `{}`))
		require.Equal(t, []string{"told"}, typesOf(v.listAll("end", "prefix", "saga")))
	})
}

func TestAllEventsShowsUserEventsWithTheTypesOfRecords(t *testing.T) {
	v := newVisitor(t, server.Config{}, false)
	require.Empty(t, v.signIn("admin", "changeit").Problem)
	id := uuid.NewString()
	events := []eventstore.EventData{
		{Type: "checkpoint"},
		rawJSON("checkpoint", `{}`),
		rawJSON("checkpoint", `null`),
		rawJSON("checkpoint", `{"at":"start"}`),
		rawJSON("checkpoint", `{"at":"the bridge"}`),
		rawJSON("checkpoint", `{"at":"after 5","runner":"Ada"}`),
		rawJSON("checkpoint", `{"id":"7","owner":"Ada"}`),
		rawJSON("checkpoint", `{"lease":"`+id+`"}`),
		rawJSON("checkpoint", `{"listener":{"name":"Ada","stream":"radio-1","volume":3}}`),
		rawJSON("checkpoint-passed", `{"at":"after 5"}`),
		rawJSON("snapshot", `{}`),
		rawJSON("snapshot", `{"id":"`+id+`","state":"done"}`),
		rawJSON("snapshot", `{"sequence":1,"values":{}}`),
		rawJSON("personal-key", `{"door":1}`),
		rawJSON("personal-key-erased", `{"door":1}`),
		rawJSON("process", `{}`),
		rawJSON("compaction", `{}`),
		rawJSON("scavenged", `{}`),
	}
	v.write("checkpoint-7", events...)
	require.Len(t, v.listAll("end"), len(events))
}

// The view of an index has no switch for system events.
func TestIndexShowsLibraryRecords(t *testing.T) {
	dialect := server.Dialect261()
	dialect.TLS = false
	v := newVisitor(t, server.Config{Dialect: dialect}, true)
	require.Empty(t, v.signIn("admin", "changeit").Problem)
	require.NoError(t, listener.StreamStore(v.client, "saga-").Save(t.Context(), "a", eventstore.After(3)))
	require.Eventually(t, func() bool {
		return slices.Contains(typesOf(v.call("GET events", "stream", "$idx-ce-saga").Events), "checkpoint")
	}, time.Minute, time.Millisecond)
}
