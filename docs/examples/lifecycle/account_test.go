// Package lifecycle_test has the code of how-to/aggregate-lifecycle.md.
package lifecycle_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/eventsrctest"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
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
	Closed   struct{}
	MovedOut struct {
		To    string
		Cents int64
	}
	MovedIn struct {
		Owner string
		Cents int64
	}
)

func (Opened) accountEvent()    {}
func (Deposited) accountEvent() {}
func (Withdrawn) accountEvent() {}
func (Closed) accountEvent()    {}
func (MovedOut) accountEvent()  {}
func (MovedIn) accountEvent()   {}

var accountEvents = typed.NewRegistry[AccountEvent](
	typed.JSON[Opened]("account-opened"),
	typed.JSON[Deposited]("money-deposited"),
	typed.JSON[Withdrawn]("money-withdrawn"),
	typed.JSON[Closed]("account-closed"),
	typed.JSON[MovedOut]("account-moved-out"),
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
	Email    string
	Cents    int64
	IsClosed bool
	MovedTo  string
}

func evolve(a Account, e typed.Event[AccountEvent]) Account {
	switch e := e.Value.(type) {
	case Opened:
		a.Owner = e.Owner
	case EmailSet:
		a.Email = e.Email
	case Deposited:
		a.Cents += e.Cents
	case Withdrawn:
		a.Cents -= e.Cents
	case MovedOut:
		a.IsClosed = true
		a.MovedTo = e.To
		a.Cents -= e.Cents
	case MovedIn:
		a.Owner = e.Owner
		a.Cents = e.Cents
	case Closed:
		a.IsClosed = true
	}
	return a
}

func evolveAndHide(_ string, s eventsrc.State[Account], e typed.Event[AccountEvent]) eventsrc.State[Account] {
	if _, ok := e.Value.(Closed); ok {
		return s.Delete()
	}
	return s.With(evolve(s.Value, e))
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
	if cfg.EvolveState == nil {
		cfg.Evolve = evolve
	}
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
	case s.Value.IsClosed, s.Status == eventsrc.StatusDeleted:
		return nil, nil // so that a repeat succeeds
	case !s.Exists():
		return nil, errNotFound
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
	accounts := eventsrc.NewView(eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents), config{EvolveState: evolveAndHide})
	fund(t, accounts)
	_, err := accounts.UpdateState(ctx, "7", closeAccount)
	require.NoError(t, err)
	require.Equal(t, errNotFound, find(ctx, accounts))
	require.NoError(t, open(ctx, accounts))
}

func TestWhenStateTestsADecisionOfUpdateState(t *testing.T) {
	accounts := eventsrc.NewView(eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents), config{Evolve: evolve})

	account := eventsrctest.For(t, accounts)
	account.WhenState(withdraw(1)).ThenError(errNotFound)
	account.Given(Opened{Owner: "Ann"}).WhenState(closeAccount).Then(Closed{})
	account.Given(Opened{Owner: "Ann"}, Closed{}).WhenState(withdraw(1)).ThenError(errClosed)
}

func create(ctx context.Context, stream *eventsrc.Stream[AccountEvent]) error {
	_, err := stream.Save(ctx, "7", stream.IfSequence(-1, Opened{Owner: "Ann"}))
	return err
}

func TestIfSequenceCreatesAnAccountOnlyOnce(t *testing.T) {
	server := eventstoretest.Run(t)
	one := start(t, server, config{})
	other := start(t, server, config{})
	require.NoError(t, create(t.Context(), one.stream))

	for _, p := range []process{one, other} {
		require.ErrorAs(t, create(t.Context(), p.stream), new(*eventsrc.RejectedError))
	}
}

func TestIfSequenceCreatesAnAccountInOneRoundTrip(t *testing.T) {
	const withSnapshots, withoutSnapshots = true, false
	roundTrips := func(hasSnapshots bool, call func(process) error) int64 {
		server := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
		var cfg config
		if hasSnapshots {
			cfg.Snapshots = eventsrc.SnapshotsOn(server.Client(t))
		}
		p := start(t, server, cfg)

		var requests atomic.Int64
		server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents || f.Command == messages.ReadEvent || f.Command == messages.ReadStreamEventsForward {
				requests.Add(1)
			}
			return eventstoretest.Pass
		})
		require.NoError(t, call(p))
		return requests.Load()
	}
	save := func(p process) error { return create(t.Context(), p.stream) }
	saveWithID := func(p process) error {
		_, err := p.stream.Save(t.Context(), "7", p.stream.IfSequence(-1, Opened{}).With(eventsrc.RequestID("open-7")))
		return err
	}
	update := func(p process) error { return open(t.Context(), p.accounts) }

	require.EqualValues(t, 1, roundTrips(withSnapshots, save))
	require.EqualValues(t, 2, roundTrips(withSnapshots, saveWithID))
	require.EqualValues(t, 2, roundTrips(withoutSnapshots, update))
	require.EqualValues(t, 3, roundTrips(withSnapshots, update))
}
