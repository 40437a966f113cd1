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
