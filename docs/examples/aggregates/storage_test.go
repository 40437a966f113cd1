package aggregates_test

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/boltstorage"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

func TestAnEpochReplacesOldEvents(t *testing.T) {
	ctx, client := t.Context(), newBank(t).client
	stream := eventsrc.NewStream(eventsrc.On(client), "account", accountEvents)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{
		Evolve:    evolve,
		Snapshots: eventsrc.SnapshotsOn(client),
	})

	first, err := accounts.Epoch(ctx, "7") // the number of the first event that is still needed
	require.NoError(t, err)
	require.Positive(t, first)
	requireBalance(t, accounts, "7", 500)

	_, err = eventsrc.NewStream(eventsrc.On(client), "account", accountEvents).View(evolve).Get(ctx, "7")
	require.ErrorIs(t, err, eventsrc.ErrTruncated, "a view that Epoch did not know")
}

func TestAStateCanHaveAMap(t *testing.T) {
	ctx, stream := t.Context(), newBank(t).stream
	depositsByDay := stream.View(func(days map[string]int64, e typed.Event[AccountEvent]) map[string]int64 {
		if days == nil {
			days = map[string]int64{}
		}
		if deposited, ok := e.Value.(Deposited); ok {
			days[e.Event.Created.UTC().Format(time.DateOnly)] += deposited.Cents
		}
		return days
	})

	for range 2 {
		days, err := depositsByDay.Get(ctx, "7")
		require.NoError(t, err)
		require.Equal(t, map[string]int64{days.Time.UTC().Format(time.DateOnly): 500}, days.Value)
		clear(days.Value) // changes only the caller's copy
	}
}

func copyAccounts(ctx context.Context, client *eventstore.Client, old eventsrc.Lister) error {
	for _, err := range eventsrc.CopyStreams(ctx, eventsrc.On(client), old, "account") {
		if err != nil {
			return err
		}
	}
	return nil
}

func TestACategoryMovesFromAFileToAServer(t *testing.T) {
	ctx, client := t.Context(), eventstoretest.Run(t).Client(t)
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "db"), 0o600, &bbolt.Options{NoSync: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })

	storage, err := boltstorage.New(db, "events") // db is a *bbolt.DB
	require.NoError(t, err)
	stream := eventsrc.NewStream(storage, "account", accountEvents)
	for _, key := range []string{"7", "8"} {
		_, err = stream.Save(ctx, key, stream.Insert(Deposited{Cents: 500}))
		require.NoError(t, err)
	}

	old := storage
	stream = eventsrc.NewStream(eventsrc.Join(eventsrc.On(client), old), "account", accountEvents)
	_, err = stream.View(evolve).Update(ctx, "7", withdraw(100))
	require.NoError(t, err)
	require.NoError(t, copyAccounts(ctx, client, old))

	accounts := eventsrc.NewStream(eventsrc.On(client), "account", accountEvents).View(evolve)
	requireBalance(t, accounts, "7", 400)
	requireBalance(t, accounts, "8", 500)
}
