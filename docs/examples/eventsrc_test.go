package examples_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

// The code of reference/eventsrc.md.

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

func change(ctx context.Context, accounts *eventsrc.View[AccountEvent, Account], cents int64) (eventsrc.State[Account], error) {
	after, err := accounts.Update(ctx, "7", func(a Account) ([]AccountEvent, error) {
		if a.Cents < cents {
			return nil, errFunds
		}
		return []AccountEvent{Withdrawn{Cents: cents}}, nil
	})
	return after, err
}

//nolint:ineffassign,staticcheck,wastedassign // the manual leaves out what to do after each error
func readAccount(ctx context.Context, accounts *eventsrc.View[AccountEvent, Account], after eventsrc.State[Account], lastMonth time.Time) ([]eventsrc.State[Account], error) {
	now, err := accounts.Get(ctx, "7")                                    // after the last event
	mine, err := accounts.Get(ctx, "7", eventsrc.AtLeast(after.Sequence)) // includes your own events
	then, err := accounts.AtTime(ctx, "7", lastMonth)
	third, err := accounts.At(ctx, "7", 2) // after event number 2
	return []eventsrc.State[Account]{now, mine, then, third}, err
}

func TestTheViewsOfTheManual(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)
	stream, accounts := openAccounts(client)
	ctx := t.Context()
	_, err := change(ctx, accounts, 5)
	require.Equal(t, errFunds, err)
	_, err = stream.Save(ctx, "7", stream.Insert(Opened{Owner: "Ann"}, Deposited{Cents: 500}, Deposited{Cents: 1}))
	require.NoError(t, err)
	after, err := change(ctx, accounts, 5)
	require.NoError(t, err)
	require.Equal(t, Account{"Ann", 496}, after.Value)
	states, err := readAccount(ctx, accounts, after, time.Now().AddDate(0, -1, 0))
	require.NoError(t, err)
	for i, cents := range []int64{496, 496, 0, 501} {
		require.Equal(t, cents, states[i].Value.Cents, i)
	}

	for range 2 {
		after, err := accounts.Update(ctx, "7", withdraw(100), eventsrc.RequestID("payment-4711"))
		require.NoError(t, err)
		require.EqualValues(t, 396, after.Value.Cents)
	}
}

func TestSeveralValuesAtOnce(t *testing.T) {
	ctx, storage, cents := t.Context(), eventsrc.Memory(), int64(100)
	accounts := eventsrc.NewView(eventsrc.NewStream(storage, "account", accountEvents), eventsrc.ViewConfig[AccountEvent, Account]{
		Evolve: func(Account, typed.Event[AccountEvent]) Account { return Account{Cents: cents} },
	})
	_, err := accounts.Update(ctx, "7", func(Account) ([]AccountEvent, error) { return []AccountEvent{Deposited{Cents: cents}}, nil })
	require.NoError(t, err)
	result, err := eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
		from, err := accounts.Read(tx, "7")
		if err != nil {
			return err
		}
		if from.Value.Cents < cents {
			return errFunds
		}
		accounts.Emit(tx, "7", Withdrawn{Cents: cents})
		accounts.Emit(tx, "8", Deposited{Cents: cents})
		return nil
	}, eventsrc.RequestID("transfer-4711"))
	require.NoError(t, err)
	require.Equal(t, []eventsrc.Token{{Stream: "account-7", Sequence: 1}, {Stream: "account-8", Sequence: 0}}, result.Tokens)
}
