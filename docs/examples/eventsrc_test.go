package examples_test

import (
	"errors"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// The aggregate that the tests of this directory share. The code of reference/eventsrc.md is in the directory aggregates.

// Account is the state that is built from the events.
type Account struct {
	Owner string
	Cents int64
}

func openAccounts(client *eventstore.Client) (*eventsrc.Stream[AccountEvent], *eventsrc.View[AccountEvent, Account]) {
	stream := eventsrc.NewStream(eventsrc.On(client), "account", accountEvents)
	accounts := stream.View(func(a Account, e typed.Event[AccountEvent]) Account {
		switch e := e.Value.(type) {
		case Opened:
			a.Owner = e.Owner
		case Deposited:
			a.Cents += e.Cents
		case Withdrawn:
			a.Cents -= e.Cents
		}
		return a
	})
	return stream, accounts
}

var errFunds = errors.New("not enough money")
