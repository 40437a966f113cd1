package lifecycle_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

func TestARenamedStateTypeNeedsItsOldNameForAnEpoch(t *testing.T) {
	type Wallet Account
	ctx := t.Context()
	server := eventstoretest.Run(t)
	snapshots := eventsrc.SnapshotsOn(server.Client(t))
	p := start(t, server, config{Snapshots: snapshots})
	fund(t, p.accounts)
	_, err := p.accounts.Epoch(ctx, "7")
	require.NoError(t, err)

	stream := eventsrc.NewStream(eventsrc.On(p.client), "account", accountEvents)
	evolveWallet := func(w Wallet, e typed.Event[AccountEvent]) Wallet { return Wallet(evolve(Account(w), e)) }
	unnamed := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Wallet]{Evolve: evolveWallet, Snapshots: snapshots})
	_, err = unnamed.Get(ctx, "7")
	require.ErrorIs(t, err, eventsrc.ErrTruncated)

	wallets := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Wallet]{
		Evolve:    evolveWallet,
		Snapshots: snapshots,
		Name:      "Account", // the former name of the type Wallet
	})
	wallet, err := wallets.Get(ctx, "7")
	require.NoError(t, err)
	require.Equal(t, Wallet{Owner: "Ann", Cents: 100}, wallet.Value)
}
