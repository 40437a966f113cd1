package lifecycle_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

func move(ctx context.Context, accounts, wallets *view) error {
	old, err := accounts.UpdateState(ctx, "7", closeAccount)
	if err != nil {
		return err
	}
	_, err = wallets.UpdateState(ctx, "7", func(s eventsrc.State[Account]) ([]AccountEvent, error) {
		if s.Exists() {
			return nil, errExists
		}
		return []AccountEvent{MovedIn{Owner: old.Value.Owner, Cents: old.Value.Cents}}, nil
	}, eventsrc.Once("move/account-7"))
	return err
}

func TestInANewCategoryAnAccountLooksNewUntilItIsMoved(t *testing.T) {
	ctx := t.Context()
	server := eventstoretest.Run(t)
	admin := start(t, server, config{})
	teller := start(t, server, config{})
	fund(t, teller.accounts)
	wallets := eventsrc.NewView(eventsrc.NewStream(eventsrc.On(admin.client), "wallet", accountEvents), config{Evolve: evolve})
	require.Equal(t, errNotFound, find(ctx, wallets))

	require.NoError(t, move(ctx, admin.accounts, wallets))
	_, err := teller.accounts.UpdateState(ctx, "7", withdraw(100))
	require.Equal(t, errClosed, err)
	_, err = wallets.UpdateState(ctx, "7", withdraw(40))
	require.NoError(t, err)

	require.NoError(t, move(ctx, admin.accounts, wallets))
	wallet, err := wallets.Get(ctx, "7")
	require.NoError(t, err)
	require.Equal(t, Account{Owner: "Ann", Cents: 60}, wallet.Value)
}

func TestARenamedStateTypeNeedsItsOldNameForAnEpoch(t *testing.T) {
	type Wallet Account
	ctx := t.Context()
	server := eventstoretest.Run(t)
	snapshots := eventsrc.SnapshotsOn(server.Client(t))
	p := start(t, server, config{Snapshots: snapshots})
	fund(t, p.accounts)
	_, err := p.accounts.Epoch(ctx, "7")
	require.NoError(t, err)

	get := func(name string) (eventsrc.State[Wallet], error) {
		stream := eventsrc.NewStream(eventsrc.On(p.client), "account", accountEvents)
		return eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Wallet]{
			Evolve:    func(w Wallet, e typed.Event[AccountEvent]) Wallet { return Wallet(evolve(Account(w), e)) },
			Snapshots: snapshots,
			Name:      name,
		}).Get(ctx, "7")
	}
	_, err = get("")
	require.ErrorIs(t, err, eventsrc.ErrTruncated)
	wallet, err := get("Account")
	require.NoError(t, err)
	require.Equal(t, Wallet{Owner: "Ann", Cents: 100}, wallet.Value)
}
