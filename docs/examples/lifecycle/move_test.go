package lifecycle_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func move(ctx context.Context, storage eventsrc.Storage, accounts, wallets *view, from, to string) error {
	_, err := eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
		account, err := accounts.Read(tx, from)
		if err != nil {
			return err
		}
		wallet, err := wallets.Read(tx, to)
		if err != nil {
			return err
		}

		switch {
		case !account.Exists():
			return errNotFound
		case account.Value.MovedTo == "wallet-"+to:
			return nil // so that a repeat succeeds
		case account.Value.IsClosed:
			return errClosed
		case wallet.Exists():
			return errExists
		}
		accounts.Emit(tx, from, MovedOut{To: "wallet-" + to, Cents: account.Value.Cents})
		wallets.Emit(tx, to, MovedIn{Owner: account.Value.Owner, Cents: account.Value.Cents})
		return nil
	})
	return err
}

// bank has both views on one storage, as Transact requires.
type bank struct {
	storage  eventsrc.Storage
	accounts *view
	wallets  *view
}

func newBank(storage eventsrc.Storage, cfg config) bank {
	return bank{
		storage:  storage,
		accounts: eventsrc.NewView(eventsrc.NewStream(storage, "account", accountEvents), cfg),
		wallets:  eventsrc.NewView(eventsrc.NewStream(storage, "wallet", accountEvents), cfg),
	}
}

// fundedBank starts a server on which account 7 has 100 cents.
func fundedBank(t *testing.T, cfg config) bank {
	t.Helper()
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	b := newBank(eventsrc.On(client), cfg)
	fund(t, b.accounts)
	return b
}

// moveTo moves account 7.
func (b bank) moveTo(ctx context.Context, key string) error {
	return move(ctx, b.storage, b.accounts, b.wallets, "7", key)
}

func stateOf(t *testing.T, v *view, key string) Account {
	t.Helper()
	state, err := v.Get(t.Context(), key)
	require.NoError(t, err)
	return state.Value
}

func TestInANewCategoryAnAccountLooksNewUntilItIsMoved(t *testing.T) {
	ctx := t.Context()
	teller := fundedBank(t, config{Evolve: evolve})
	admin := newBank(teller.storage, config{Evolve: evolve})
	require.Equal(t, errNotFound, find(ctx, admin.wallets))

	require.NoError(t, admin.moveTo(ctx, "7"))
	_, err := teller.accounts.UpdateState(ctx, "7", withdraw(100))
	require.Equal(t, errClosed, err)
	_, err = teller.wallets.UpdateState(ctx, "7", withdraw(40))
	require.NoError(t, err)

	require.NoError(t, admin.moveTo(ctx, "7"))
	require.Equal(t, Account{Owner: "Ann", Cents: 60}, stateOf(t, admin.wallets, "7"))
	require.Zero(t, stateOf(t, admin.accounts, "7").Cents)
}

func TestASecondMoveToAnotherKeyDoesNotDoubleTheMoney(t *testing.T) {
	b := fundedBank(t, config{Evolve: evolve})
	stale := newBank(b.storage, config{Evolve: evolve})
	require.NoError(t, find(t.Context(), stale.accounts))
	require.NoError(t, b.moveTo(t.Context(), "7"))

	require.Equal(t, errClosed, stale.moveTo(t.Context(), "8"))
	require.Zero(t, stateOf(t, b.wallets, "8"))
}

func TestAMoveDoesNotReopenAClosedAccount(t *testing.T) {
	for want, cfg := range map[error]config{errClosed: {Evolve: evolve}, errNotFound: {EvolveState: evolveAndHide}} {
		b := fundedBank(t, cfg)
		_, err := b.accounts.UpdateState(t.Context(), "7", closeAccount)
		require.NoError(t, err)

		require.Equal(t, want, b.moveTo(t.Context(), "7"))
		require.Equal(t, errNotFound, find(t.Context(), b.wallets))
	}
}

func TestAViewThatHidesClosedAccountsMovesTheBalance(t *testing.T) {
	b := fundedBank(t, config{EvolveState: evolveAndHide})
	for range 2 {
		require.NoError(t, b.moveTo(t.Context(), "7"))
		require.Equal(t, Account{Owner: "Ann", Cents: 100}, stateOf(t, b.wallets, "7"))
	}
}

func TestAMoveToATakenKeyLeavesTheAccountOpen(t *testing.T) {
	b := fundedBank(t, config{Evolve: evolve})
	require.NoError(t, open(t.Context(), b.wallets))

	require.Equal(t, errExists, b.moveTo(t.Context(), "7"))
	require.Equal(t, Account{Owner: "Ann", Cents: 100}, stateOf(t, b.accounts, "7"))
}

var errCrash = errors.New("the process has crashed")

// crashingStorage stores each write, but the process never learns of that.
type crashingStorage struct{ eventsrc.MultiAppender }

func (s *crashingStorage) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	_, err := s.MultiAppender.Append(ctx, stream, expected, events)
	return eventstore.WriteResult{}, errors.Join(errCrash, err)
}

func (s *crashingStorage) AppendStreams(ctx context.Context, appends []eventstore.StreamAppend) ([]eventstore.WriteResult, error) {
	results, err := s.MultiAppender.AppendStreams(ctx, appends)
	if len(appends) == 0 { // Transact only asks whether the storage supports it
		return results, err
	}
	return nil, errors.Join(errCrash, err)
}

func TestACrashAfterTheFirstWriteOfAMoveStrandsNoMoney(t *testing.T) {
	b := fundedBank(t, config{Evolve: evolve})
	crashing := newBank(&crashingStorage{b.storage.(eventsrc.MultiAppender)}, config{Evolve: evolve})
	require.ErrorIs(t, crashing.moveTo(t.Context(), "7"), errCrash)
	require.Equal(t, Account{Owner: "Ann", Cents: 100}, stateOf(t, b.wallets, "7"))

	require.NoError(t, b.moveTo(t.Context(), "7"))
	require.Equal(t, Account{Owner: "Ann", Cents: 100}, stateOf(t, b.wallets, "7"))
	require.Zero(t, stateOf(t, b.accounts, "7").Cents)
}

// This is why the page rules out moving the target of a saga.
func TestAfterAMoveTheReplayOfASagaCreditsTwice(t *testing.T) {
	b := fundedBank(t, config{Evolve: evolve})
	credit := func(target *view) int64 {
		after, err := target.Update(t.Context(), "7", func(Account) ([]AccountEvent, error) {
			return []AccountEvent{Deposited{Cents: 5}}, nil
		}, eventsrc.Once("refund/1"))
		require.NoError(t, err)
		return after.Value.Cents
	}
	require.EqualValues(t, 105, credit(b.accounts))
	require.EqualValues(t, 105, credit(b.accounts))

	require.NoError(t, b.moveTo(t.Context(), "7"))
	require.EqualValues(t, 110, credit(b.wallets))
}

func TestWithoutTransactionsAMoveStoresNothing(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)
	b := newBank(eventsrc.On(client), config{Evolve: evolve})
	fund(t, b.accounts)

	require.ErrorIs(t, b.moveTo(t.Context(), "7"), errors.ErrUnsupported)
	require.Equal(t, Account{Owner: "Ann", Cents: 100}, stateOf(t, b.accounts, "7"))
}
