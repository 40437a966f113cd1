package main

import (
	"errors"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// The events of an account.
type (
	Event     interface{ accountEvent() }
	Deposited struct{ Cents int64 }
	Withdrawn struct{ Cents int64 }
)

func (Deposited) accountEvent() {}
func (Withdrawn) accountEvent() {}

var accountEvents = typed.NewRegistry[Event](
	typed.JSON[Deposited]("money-deposited"),
	typed.JSON[Withdrawn]("money-withdrawn"),
)

// Account is the state that is built from an account's events.
type Account struct {
	Cents int64 `json:"cents"`
}

type accountView = eventsrc.View[Event, Account]

// newAccounts returns the view of all accounts. The events of account 7 are stored in the stream account-7.
func newAccounts(storage eventsrc.Storage) *accountView {
	stream := eventsrc.NewStream(storage, "account", accountEvents)
	return stream.View(evolve)
}

// evolve applies an event to an account and returns the new state.
func evolve(a Account, e typed.Event[Event]) Account {
	switch e := e.Value.(type) {
	case Deposited:
		a.Cents += e.Cents
	case Withdrawn:
		a.Cents -= e.Cents
	}
	return a
}

// decision is a business rule: it returns the events that change an account, or an error if the change is not allowed.
type decision func(Account) ([]Event, error)

func deposit(cents int64) decision {
	return func(Account) ([]Event, error) { return []Event{Deposited{cents}}, nil }
}

var errFunds = errors.New("insufficient funds")

func withdraw(cents int64) decision {
	return func(a Account) ([]Event, error) {
		if a.Cents < cents {
			return nil, errFunds
		}
		return []Event{Withdrawn{cents}}, nil
	}
}
