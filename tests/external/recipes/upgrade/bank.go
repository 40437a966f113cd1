package upgrade

import (
	"context"
	"math"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// Migrations brings an empty database, or that of an earlier release, up to date.
const Migrations = `
	CREATE TABLE IF NOT EXISTS balances_v1 (stream text PRIMARY KEY, cents bigint NOT NULL);`

// Deposited adds money to an account or a card.
type Deposited struct{ Cents int64 }

// Withdrawn takes money out.
type Withdrawn struct{ Cents int64 }

// Events is the registry of the bank.
var Events = typed.NewRegistry[any](
	typed.JSON("deposited.v2", typed.Formerly("deposited", func(old struct{ Dollars float64 }) (Deposited, error) {
		return Deposited{Cents: int64(math.Round(old.Dollars * 100))}, nil
	})),
	typed.JSON[Withdrawn]("withdrawn"),
)

// Account is the state of the aggregate.
type Account struct{ Cents int64 }

// NewAccounts returns the view of the accounts.
func NewAccounts(client *eventstore.Client) *eventsrc.View[any, Account] {
	stream := eventsrc.NewStream(eventsrc.On(client), "account", Events)
	return eventsrc.NewView(stream, eventsrc.ViewConfig[any, Account]{
		Evolve:    evolve,
		Snapshots: eventsrc.SnapshotsOn(client),
	})
}

func evolve(a Account, e typed.Event[any]) Account {
	switch e := e.Value.(type) {
	case Deposited:
		a.Cents += e.Cents
	case Withdrawn:
		a.Cents -= e.Cents
	}
	return a
}

// NewBalances returns the listener of the read model, which has the balance of each customer's account.
func NewBalances(client *eventstore.Client, store *pgxstore.Store) (*listener.Listener, error) {
	return listener.NewTx(client, listener.Config{
		Name:   "balances-v1",
		Stream: eventstore.AllStreams,
		Where:  eventstore.Category("account"),
		Pick:   func(e eventstore.ResolvedEvent) bool { return e.StreamKey() != "house" },
	}, store, typed.TxHandler(Events, updateBalance))
}

func updateBalance(_ context.Context, tx *pgxstore.Tx, e typed.Event[any]) error {
	const add = "INSERT INTO balances_v1 AS b VALUES ($1, $2) ON CONFLICT (stream) DO UPDATE SET cents = b.cents + $2"
	switch value := e.Value.(type) {
	case Deposited:
		tx.Queue(add, e.Event.Stream, value.Cents)
	case Withdrawn:
		tx.Queue(add, e.Event.Stream, -value.Cents)
	}
	return nil
}
