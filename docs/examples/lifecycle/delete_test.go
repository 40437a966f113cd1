package lifecycle_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func deleteAccount(ctx context.Context, client *eventstore.Client, accounts *view) error {
	closed, err := accounts.UpdateState(ctx, "7", closeAccount)
	if err != nil {
		return err
	}
	_, err = client.Delete(ctx, "account-7", eventstore.ExpectedVersion(closed.Sequence))
	return err
}

// inTwoProcesses runs a test with and without AllowTruncated. The teller has cached an open account with 100 cents.
func inTwoProcesses(t *testing.T, test func(t *testing.T, admin, teller process, allowTruncated bool)) {
	t.Helper()
	for _, allowTruncated := range []bool{false, true} {
		t.Run(fmt.Sprint("AllowTruncated=", allowTruncated), func(t *testing.T) {
			server := eventstoretest.Run(t)
			admin := start(t, server, config{AllowTruncated: allowTruncated})
			teller := start(t, server, config{AllowTruncated: allowTruncated})
			fund(t, teller.accounts)
			test(t, admin, teller, allowTruncated)
		})
	}
}

func TestAfterAClosingEventNoProcessWritesToADeletedAccount(t *testing.T) {
	inTwoProcesses(t, func(t *testing.T, admin, teller process, allowTruncated bool) {
		ctx := t.Context()
		require.NoError(t, deleteAccount(ctx, admin.client, admin.accounts))

		want := eventsrc.ErrTruncated
		if allowTruncated {
			want = errNotFound
		}
		for _, p := range []process{teller, admin} {
			_, err := p.accounts.UpdateState(ctx, "7", withdraw(100))
			require.ErrorIs(t, err, want)
			require.ErrorIs(t, find(ctx, p.accounts), want)
		}
		require.ErrorIs(t, deleteAccount(ctx, admin.client, admin.accounts), want)
		_, err := teller.accounts.UpdateState(ctx, "7", withdraw(100), eventsrc.Once("fee/1"))
		require.ErrorIs(t, err, eventsrc.ErrTruncated)
		exists, err := admin.client.StreamExists(ctx, "account-7")
		require.NoError(t, err)
		require.False(t, exists)

		err = open(ctx, teller.accounts)
		if !allowTruncated {
			require.ErrorIs(t, err, eventsrc.ErrTruncated)
			return
		}
		require.NoError(t, err)
		account, err := admin.accounts.Get(ctx, "7")
		require.NoError(t, err)
		require.Equal(t, Account{Owner: "Ann"}, account.Value)
	})
}

// This is the test above without the closing event.
func TestWithoutAClosingEventAProcessWithdrawsFromADeletedAccount(t *testing.T) {
	inTwoProcesses(t, func(t *testing.T, admin, teller process, allowTruncated bool) {
		ctx := t.Context()
		_, err := admin.client.Delete(ctx, "account-7", 1)
		require.NoError(t, err)

		_, err = teller.accounts.UpdateState(ctx, "7", withdraw(100))
		require.NoError(t, err)
		account, err := admin.accounts.Get(ctx, "7")
		if !allowTruncated {
			require.ErrorIs(t, err, eventsrc.ErrTruncated)
			return
		}
		require.NoError(t, err)
		require.EqualValues(t, -100, account.Value.Cents)
	})
}

func TestAHardDeleteStopsEveryProcessAtOnce(t *testing.T) {
	inTwoProcesses(t, func(t *testing.T, admin, teller process, _ bool) {
		_, err := admin.client.HardDelete(t.Context(), "account-7", 1)
		require.NoError(t, err)
		_, err = teller.accounts.UpdateState(t.Context(), "7", withdraw(100))
		require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
		require.ErrorIs(t, find(t.Context(), teller.accounts), eventstore.ErrStreamDeleted)
		_, err = admin.accounts.Refresh(t.Context(), "7")
		require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
	})
}

func TestRefreshRemovesTheSnapshotsOfADeletedAccount(t *testing.T) {
	ctx := t.Context()
	server := eventstoretest.Run(t)
	p := start(t, server, config{Snapshots: eventsrc.SnapshotsOn(server.Client(t)), SnapshotEvery: 1})
	fund(t, p.accounts)
	require.NoError(t, deleteAccount(ctx, p.client, p.accounts))
	stored := func() (all string) {
		for e, err := range p.client.ReadStream(ctx, "account_Account_snapshot-7", eventstore.Start) {
			require.NoError(t, err)
			all += string(e.Event.Data)
		}
		return all
	}
	require.Contains(t, stored(), "Ann")
	_, err := p.accounts.Refresh(ctx, "7")
	require.ErrorIs(t, err, eventsrc.ErrTruncated)
	require.NotContains(t, stored(), "Ann")
}

func TestAStorageWithoutDeleteTruncatesAfterTheClosingEvent(t *testing.T) {
	ctx := t.Context()
	storage := eventsrc.Memory()
	admin := eventsrc.NewView(eventsrc.NewStream(storage, "account", accountEvents), config{Evolve: evolve})
	teller := eventsrc.NewView(eventsrc.NewStream(storage, "account", accountEvents), config{Evolve: evolve})
	fund(t, teller)
	closed, err := admin.UpdateState(ctx, "7", closeAccount)
	require.NoError(t, err)
	require.NoError(t, storage.TruncateBefore(ctx, "account-7", closed.Sequence+1))
	_, err = teller.UpdateState(ctx, "7", withdraw(100))
	require.ErrorIs(t, err, eventsrc.ErrTruncated)
	page, err := storage.ReadPage(ctx, "account-7", 0, 10)
	require.NoError(t, err)
	require.Empty(t, page.Events)
}
