// Package lifecycle_test has the code of how-to/aggregate-lifecycle.md.
package lifecycle_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

type (
	AccountEvent interface{ accountEvent() }
	Opened       struct{ Owner string }
	Deposited    struct{ Cents int64 }
	Withdrawn    struct {
		Cents int64
		Rate  float64
	}
	Closed  struct{}
	MovedIn struct {
		Owner string
		Cents int64
	}
)

func (Opened) accountEvent()    {}
func (Deposited) accountEvent() {}
func (Withdrawn) accountEvent() {}
func (Closed) accountEvent()    {}
func (MovedIn) accountEvent()   {}

var accountEvents = typed.NewRegistry[AccountEvent](
	typed.JSON[Opened]("account-opened"),
	typed.JSON[Deposited]("money-deposited"),
	typed.JSON[Withdrawn]("money-withdrawn"),
	typed.JSON[Closed]("account-closed"),
	typed.JSON[MovedIn]("account-moved-in"),
)

var (
	errNotFound = errors.New("no such account")
	errExists   = errors.New("the account exists")
	errClosed   = errors.New("the account is closed")
	errFunds    = errors.New("not enough money")
)

type Account struct {
	Owner    string
	Cents    int64
	IsClosed bool
}

func evolve(a Account, e typed.Event[AccountEvent]) Account {
	switch e := e.Value.(type) {
	case Opened:
		a.Owner = e.Owner
	case Deposited:
		a.Cents += e.Cents
	case Withdrawn:
		a.Cents -= e.Cents
	case MovedIn:
		a.Owner = e.Owner
		a.Cents = e.Cents
	case Closed:
		a.IsClosed = true
	}
	return a
}

type (
	view   = eventsrc.View[AccountEvent, Account]
	config = eventsrc.ViewConfig[AccountEvent, Account]
)

// process shares nothing with another one but the server.
type process struct {
	client   *eventstore.Client
	stream   *eventsrc.Stream[AccountEvent]
	accounts *view
}

func start(t *testing.T, server *eventstoretest.Server, cfg config) process {
	t.Helper()
	client := server.Client(t)
	stream := eventsrc.NewStream(eventsrc.On(client), "account", accountEvents)
	cfg.Evolve = evolve
	return process{client, stream, eventsrc.NewView(stream, cfg)}
}

// fund opens account 7 with 100 cents, and leaves that state in the view's cache.
func fund(t *testing.T, accounts *view) {
	t.Helper()
	require.NoError(t, open(t.Context(), accounts))
	_, err := accounts.Update(t.Context(), "7", func(Account) ([]AccountEvent, error) {
		return []AccountEvent{Deposited{Cents: 100}}, nil
	})
	require.NoError(t, err)
}

func find(ctx context.Context, accounts *view) error {
	account, err := accounts.Get(ctx, "7")
	if err != nil {
		return err
	}
	if !account.Exists() {
		return errNotFound
	}
	return nil
}

func open(ctx context.Context, accounts *view) error {
	_, err := accounts.UpdateState(ctx, "7", func(s eventsrc.State[Account]) ([]AccountEvent, error) {
		if s.Exists() {
			return nil, errExists
		}
		return []AccountEvent{Opened{Owner: "Ann"}}, nil
	})
	return err
}

func closeAccount(s eventsrc.State[Account]) ([]AccountEvent, error) {
	switch {
	case !s.Exists():
		return nil, errNotFound
	case s.Value.IsClosed:
		return nil, nil // so that a repeat succeeds
	}
	return []AccountEvent{Closed{}}, nil
}

func withdraw(cents int64) func(eventsrc.State[Account]) ([]AccountEvent, error) {
	return func(s eventsrc.State[Account]) ([]AccountEvent, error) {
		switch {
		case !s.Exists():
			return nil, errNotFound
		case s.Value.IsClosed:
			return nil, errClosed
		case s.Value.Cents < cents:
			return nil, errFunds
		}
		return []AccountEvent{Withdrawn{Cents: cents}}, nil
	}
}

func TestAnAccountExistsFromItsFirstEventOn(t *testing.T) {
	ctx := t.Context()
	p := start(t, eventstoretest.Run(t), config{})
	require.Equal(t, errNotFound, find(ctx, p.accounts))
	_, err := p.accounts.UpdateState(ctx, "7", withdraw(0))
	require.Equal(t, errNotFound, err)

	require.NoError(t, open(ctx, p.accounts))
	require.NoError(t, find(ctx, p.accounts))
	require.Equal(t, errExists, open(ctx, p.accounts))
}

func TestAClosedAccountRefusesDecisionsButNotInserts(t *testing.T) {
	ctx := t.Context()
	p := start(t, eventstoretest.Run(t), config{})
	fund(t, p.accounts)
	for range 2 {
		closed, err := p.accounts.UpdateState(ctx, "7", closeAccount)
		require.NoError(t, err)
		require.EqualValues(t, 2, closed.Sequence)
	}
	_, err := p.accounts.UpdateState(ctx, "7", withdraw(1))
	require.Equal(t, errClosed, err)
	require.NoError(t, find(ctx, p.accounts))
	require.Equal(t, errExists, open(ctx, p.accounts))
	_, err = p.stream.Save(ctx, "7", p.stream.Insert(Deposited{Cents: 1}))
	require.NoError(t, err)
}

func TestEvolveStateLetsAClosedAccountLookMissing(t *testing.T) {
	ctx := t.Context()
	accounts := eventsrc.NewView(eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents), config{
		EvolveState: func(_ string, s eventsrc.State[Account], e typed.Event[AccountEvent]) eventsrc.State[Account] {
			if e.Value == (Closed{}) {
				return s.Delete()
			}
			return s.With(evolve(s.Value, e))
		},
	})
	fund(t, accounts)
	_, err := accounts.UpdateState(ctx, "7", closeAccount)
	require.NoError(t, err)
	require.Equal(t, errNotFound, find(ctx, accounts))
	require.NoError(t, open(ctx, accounts))
}
