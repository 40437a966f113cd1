package dynamostorage_test

import (
	"math"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/dynamostorage"
	"github.com/goeventstore/eventstore/eventsrc/storagetest"
)

func TestStorage(t *testing.T) {
	s := start(t)
	storagetest.Run(t, func(t *testing.T) eventsrc.Storage { return s.open(t) })
}

func TestSnapshots(t *testing.T) {
	s := start(t)
	storagetest.RunSnapshots(t, func(t *testing.T) eventsrc.SnapshotStorage { return s.open(t) })
}

func TestATableThatExistsStaysAsItIs(t *testing.T) {
	s := start(t)
	_, err := s.open(t).Append(t.Context(), "a", -1, newEvents(1))
	require.NoError(t, err)
	require.NoError(t, dynamostorage.CreateTable(t.Context(), s.client(t), s.table))
	require.Len(t, read(t, s.open(t), "a"), 1)
}

// Several programs change an account. Then most of its events are deleted, and the server starts again.
func TestViews(t *testing.T) {
	s := startOwn(t)
	newAccounts := func() *eventsrc.View[AccountEvent, Account] {
		storage := s.open(t)
		return eventsrc.NewView(eventsrc.NewStream(storage, "account", accountEvents), eventsrc.ViewConfig[AccountEvent, Account]{
			Evolve: evolve, Snapshots: storage, SnapshotEvery: 7,
		})
	}
	deposit := func(Account) ([]AccountEvent, error) { return []AccountEvent{Deposited{1}, Deposited{2}}, nil }
	var running sync.WaitGroup
	for range 3 {
		accounts := newAccounts()
		running.Go(func() {
			for range 10 {
				if _, err := accounts.Update(t.Context(), "7", deposit); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	first, err := newAccounts().Epoch(t.Context(), "7")
	require.NoError(t, err)
	require.Equal(t, int64(59), first)
	s.restart(t)
	require.Len(t, read(t, s.open(t), "account-7"), 1)
	after, err := newAccounts().Update(t.Context(), "7", deposit)
	require.NoError(t, err)
	require.Equal(t, Account{93}, after.Value)
	require.Equal(t, int64(61), after.Sequence)
}

func TestTheLargestCountReadsAllItems(t *testing.T) {
	storage := start(t).open(t)
	for range 3 {
		_, err := storage.Append(t.Context(), "account-7", eventstore.Any, newEvents(1))
		require.NoError(t, err)
	}

	page, err := storage.ReadPage(t.Context(), "account-7", 0, math.MaxInt)
	require.NoError(t, err)
	require.Len(t, page.Events, 3)
}
