package examples_test

import (
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/typed"
)

// The claims of reference/eventsrc.md, "Snapshots", and the figures of eventsrc.ViewConfig.Snapshots.

func sumDeposits(a Account, e typed.Event[AccountEvent]) Account {
	if deposited, ok := e.Value.(Deposited); ok {
		a.Cents += deposited.Cents
	}
	return a
}

func accountsWithSnapshots(
	client *eventstore.Client, evolve func(Account, typed.Event[AccountEvent]) Account,
) *eventsrc.View[AccountEvent, Account] {
	stream := eventsrc.NewStream(eventsrc.On(client), "account", accountEvents)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{
		Evolve:    evolve,
		Snapshots: eventsrc.SnapshotsOn(client),
	})
	return accounts
}

func storeDeposits(t *testing.T, client *eventstore.Client, key string, count int) {
	t.Helper()
	for events := range slices.Chunk(slices.Repeat([]AccountEvent{Deposited{Cents: 1}}, count), 1000) {
		_, err := client.Append(t.Context(), "account-"+key, eventstore.Any, accountEvents.Encode(events...))
		require.NoError(t, err)
	}
}

// Both functions are in one executable, so only a Version tells their snapshots apart.
func TestAnotherVersionIgnoresTheSnapshots(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	storeDeposits(t, client, "7", 100)
	balance := func(accounts *eventsrc.View[AccountEvent, Account]) int64 {
		account, err := accounts.Get(t.Context(), "7")
		require.NoError(t, err)
		return account.Value.Cents
	}
	faulty := func(a Account, _ typed.Event[AccountEvent]) Account { return a }
	require.Zero(t, balance(accountsWithSnapshots(client, faulty)))
	require.Zero(t, balance(accountsWithSnapshots(client, sumDeposits)))

	stream := eventsrc.NewStream(eventsrc.On(client), "account", accountEvents)
	require.EqualValues(t, 100, balance(eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{
		Evolve:    sumDeposits,
		Snapshots: eventsrc.SnapshotsOn(client),
		Version:   2,
	})))
}

// Pages after the first are smaller on a busy machine, so the test only has a lower bound for those reads.
func TestTheReadsOfALoad(t *testing.T) {
	server := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	client := server.Client(t)
	var reads atomic.Int64
	server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.ReadEvent || f.Command == messages.ReadStreamEventsForward {
			reads.Add(1)
		}
		return eventstoretest.Pass
	})
	for _, events := range []int{500, 5000, 20000} {
		key := strconv.Itoa(events)
		storeDeposits(t, client, key, events)
		load := func(accounts *eventsrc.View[AccountEvent, Account]) int64 {
			reads.Store(0)
			account, err := accounts.Get(t.Context(), key)
			require.NoError(t, err)
			require.EqualValues(t, events, account.Value.Cents)
			return reads.Load()
		}
		_, plain := openAccounts(client)
		without := load(plain)
		load(accountsWithSnapshots(client, sumDeposits)) // stores the snapshot
		with := load(accountsWithSnapshots(client, sumDeposits))
		t.Logf("%d events: %d reads without a snapshot, %d with one", events, without, with)

		require.EqualValues(t, 2, with)
		if events == 500 {
			require.EqualValues(t, 1, without)
		} else {
			require.Greater(t, without, with)
		}
	}
}
