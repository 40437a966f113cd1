package aggregates_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

// Account is the state of one account.
type Account struct {
	Owner string
	Cents int64
}

// evolve applies one event to the state.
func evolve(a Account, e typed.Event[AccountEvent]) Account {
	switch e := e.Value.(type) {
	case Opened:
		a.Owner = e.Owner
	case Deposited:
		a.Cents += e.Cents
	case Withdrawn:
		a.Cents -= e.Cents
	}
	return a
}

var errFunds = errors.New("not enough money")

// withdraw returns the decision to withdraw an amount.
func withdraw(cents int64) func(Account) ([]AccountEvent, error) {
	return func(a Account) ([]AccountEvent, error) {
		if a.Cents < cents {
			return nil, errFunds
		}
		return []AccountEvent{Withdrawn{Cents: cents}}, nil
	}
}

func withdrawAll(a Account) ([]AccountEvent, error) {
	if a.Cents == 0 {
		return nil, nil // Update succeeds, and stores nothing
	}
	return []AccountEvent{Withdrawn{Cents: a.Cents}}, nil
}

var errExists = errors.New("the account exists already")

func open(owner string) func(eventsrc.State[Account]) ([]AccountEvent, error) {
	return func(s eventsrc.State[Account]) ([]AccountEvent, error) {
		if s.Exists() {
			return nil, errExists
		}
		return []AccountEvent{Opened{Owner: owner}}, nil
	}
}

var (
	errNotFound = errors.New("no such account")
	errChanged  = errors.New("the account has changed")
)

type view = eventsrc.View[AccountEvent, Account]

type bank struct {
	client   *eventstore.Client
	storage  eventsrc.Storage
	stream   *eventsrc.Stream[AccountEvent]
	accounts *view
}

// newBank starts a server on which account 7 has two events and 500 cents.
func newBank(t *testing.T) bank {
	t.Helper()
	ctx, client := t.Context(), eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.Dev()).Client(t)

	storage := eventsrc.On(client)
	stream := eventsrc.NewStream(storage, "account", accountEvents)
	accounts := stream.View(evolve)

	_, err := accounts.UpdateState(ctx, "7", open("Ann"))
	require.NoError(t, err)
	result, err := stream.Save(ctx, "7", stream.Insert(Deposited{Cents: 500}))
	require.NoError(t, err)
	require.EqualValues(t, 1, result.Sequence)
	return bank{client, storage, stream, accounts}
}

func balance(ctx context.Context, accounts *view, key string) (int64, error) {
	account, err := accounts.Get(ctx, key)
	if err != nil {
		return 0, err
	}
	if !account.Exists() {
		return 0, errNotFound
	}
	return account.Value.Cents, nil
}

func requireBalance(t *testing.T, accounts *view, key string, want int64) {
	t.Helper()
	cents, err := balance(t.Context(), accounts, key)
	require.NoError(t, err)
	require.Equal(t, want, cents)
}

func TestAnAccountIsOpenedOnce(t *testing.T) {
	ctx, accounts := t.Context(), newBank(t).accounts
	_, err := accounts.UpdateState(ctx, "7", open("Bob"))
	require.ErrorIs(t, err, errExists)
	_, err = balance(ctx, accounts, "8")
	require.ErrorIs(t, err, errNotFound)
}

func TestADecisionStoresRefusesOrDoesNothing(t *testing.T) {
	ctx, accounts := t.Context(), newBank(t).accounts
	after, err := accounts.Update(ctx, "7", withdraw(100))
	require.NoError(t, err)
	require.Equal(t, Account{Owner: "Ann", Cents: 400}, after.Value)

	_, err = accounts.Update(ctx, "7", withdraw(401))
	require.ErrorIs(t, err, errFunds)

	for range 2 {
		after, err = accounts.Update(ctx, "7", withdrawAll)
		require.NoError(t, err)
		require.EqualValues(t, 3, after.Sequence)
	}
}

func TestARequestIDIsStoredOnce(t *testing.T) {
	ctx, accounts := t.Context(), newBank(t).accounts
	for _, isRepeat := range []bool{false, true} {
		after, err := accounts.Update(ctx, "7", withdraw(100), eventsrc.RequestID("payment-4711"))
		require.NoError(t, err)
		require.Equal(t, isRepeat, after.Repeated)
	}

	other, err := accounts.Update(ctx, "7", withdraw(5), eventsrc.RequestID("payment-4711"))
	require.NoError(t, err)
	require.True(t, other.Repeated, "only the ID is compared")
	requireBalance(t, accounts, "7", 400)
}

func pay(ctx context.Context, accounts *view, key string, cents int64, requestID string) string {
	_, err := accounts.Update(ctx, key, withdraw(cents), eventsrc.RequestID(requestID))
	switch {
	case err == nil:
		return "paid"
	case eventstore.MaybeApplied(err):
		return "perhaps paid, so repeat the call with the same request ID"
	case errors.Is(err, errFunds):
		return "refused"
	case errors.Is(err, eventstore.ErrArgument):
		return "invalid"
	default:
		return "failed, and nothing was stored"
	}
}

func TestTheErrorsOfAnUpdate(t *testing.T) {
	ctx, accounts := t.Context(), newBank(t).accounts
	require.Equal(t, "refused", pay(ctx, accounts, "7", 501, "a"))
	require.Equal(t, "paid", pay(ctx, accounts, "7", 500, "a"), "a refused call does not use up its ID")
	require.Equal(t, "invalid", pay(ctx, accounts, "", 1, "b"))
	for _, id := range []string{"", strings.Repeat("x", 257), "$saga/1"} {
		require.Equal(t, "invalid", pay(ctx, accounts, "7", 0, id))
	}
}

func TestPastStates(t *testing.T) {
	ctx, accounts, lastMonth := t.Context(), newBank(t).accounts, time.Now().AddDate(0, -1, 0)
	then, err := accounts.AtTime(ctx, "7", lastMonth)
	require.NoError(t, err)
	require.False(t, then.Exists())

	first, err := accounts.At(ctx, "7", 0)
	require.NoError(t, err)
	require.Equal(t, Account{Owner: "Ann"}, first.Value)
}

func readSeen(ctx context.Context, accounts *view, text string) (eventsrc.State[Account], error) {
	token, err := eventsrc.ParseToken(text)
	if err != nil {
		return eventsrc.State[Account]{}, err // it matches eventstore.ErrArgument
	}
	return accounts.Get(ctx, "7", eventsrc.Seen(token))
}

func withdrawIfUnchanged(ctx context.Context, accounts *view, token eventsrc.Token) error {
	_, err := accounts.UpdateState(ctx, "7", func(s eventsrc.State[Account]) ([]AccountEvent, error) {
		if s.Token() != token {
			return nil, errChanged
		}
		return withdraw(100)(s.Value)
	})
	return err
}

func TestATokenTravelsAsText(t *testing.T) {
	ctx, b := t.Context(), newBank(t)
	after, err := b.accounts.Update(ctx, "7", withdraw(100))
	require.NoError(t, err)

	text := after.Token().String() // "account-7.2"
	require.Equal(t, "account-7.2", text)
	account, err := readSeen(ctx, b.stream.View(evolve), text)
	require.NoError(t, err)
	require.EqualValues(t, 400, account.Value.Cents)

	_, err = readSeen(ctx, b.accounts, "nonsense")
	require.ErrorIs(t, err, eventstore.ErrArgument)
	_, err = readSeen(ctx, b.accounts, "account-7.99")
	require.ErrorAs(t, err, new(*eventsrc.SequenceError))

	require.NoError(t, withdrawIfUnchanged(ctx, b.accounts, after.Token()))
	require.ErrorIs(t, withdrawIfUnchanged(ctx, b.accounts, after.Token()), errChanged)
}

func follow(ctx context.Context, accounts *view, lastSeen int64, show func(int64, Account)) error {
	for account, err := range accounts.Follow(ctx, "7", eventstore.After(lastSeen)) {
		if err != nil {
			return err
		}
		show(account.Sequence, account.Value)
	}
	return nil
}

func TestFollowResumes(t *testing.T) {
	accounts := newBank(t).accounts
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	shown := map[int64]Account{}
	err := follow(ctx, accounts, 0, func(sequence int64, a Account) {
		shown[sequence] = a
		stop()
	})
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, map[int64]Account{1: {Owner: "Ann", Cents: 500}}, shown)
}

func TestATransferIsStoredOnce(t *testing.T) {
	b := newBank(t)
	ctx, storage, accounts, cents := t.Context(), b.storage, b.accounts, int64(100)
	for _, isRepeat := range []bool{false, true} {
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
		require.Equal(t, isRepeat, result.Repeated)
		require.Equal(t, []eventsrc.Token{{Stream: "account-7", Sequence: 2}, {Stream: "account-8", Sequence: 0}}, result.Tokens)
	}
	requireBalance(t, accounts, "7", 400)
	requireBalance(t, accounts, "8", 100)
}
