package eventsrc_test

import (
	"errors"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
)

// onSessions runs a test in virtual time on a server like 25.1, which has AppendSession and not AppendRecords.
func onSessions(t *testing.T, test func(t *testing.T, storage eventsrc.Storage)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		d := server.Dialect261()
		d.NoAppendRecords = true
		srv := eventstoretest.Run(t, inDialect(d)...)
		test(t, eventsrc.On(dialGRPC(t, srv.GRPCURL(), srv.Dial)))
	})
}

func TestATransactionWithAppendSession(t *testing.T) {
	onSessions(t, func(t *testing.T, storage eventsrc.Storage) {
		accounts := funded(t, storage, 100)
		tokens := []eventsrc.Token{{Stream: "account-1", Sequence: 1}, {Stream: "account-2", Sequence: 0}}
		for _, repeated := range []bool{false, true} {
			result, err := eventsrc.Transact(t.Context(), storage, moveMoney(accounts, "1", "2", 30), eventsrc.RequestID("once"))
			require.NoError(t, err)
			require.Equal(t, eventsrc.TxResult{Tokens: tokens, Repeated: repeated}, result)
		}
		_, other := newAccounts(storage, accountConfig{})
		_, err := eventsrc.Transact(t.Context(), storage, moveMoney(other, "1", "2", 30))
		require.NoError(t, err)
		_, err = eventsrc.Transact(t.Context(), storage, moveMoney(accounts, "1", "2", 70))
		require.ErrorIs(t, err, errFunds, "the balance in memory is out of date")
		requireBalances(t, storage, 40, 60)
	})
}

func TestAppendSessionDropsNoCheckOfAKeyThatIsOnlyRead(t *testing.T) {
	onSessions(t, func(t *testing.T, storage eventsrc.Storage) {
		accounts := funded(t, storage, 100)
		decide := func(tx *eventsrc.Tx) error {
			account, err := accounts.Read(tx, "1")
			if account.Value.Cents > 100 {
				accounts.Emit(tx, "1", Withdrawn{1})
			}
			accounts.Emit(tx, "2", Deposited{1})
			return err
		}
		_, err := eventsrc.Transact(t.Context(), storage, decide, eventsrc.RequestID("once"))
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.ErrorContains(t, err, `no events, such as "account-1"`)
		require.False(t, eventstore.MaybeApplied(err))
		requireBalances(t, storage, 100, 0)

		funded(t, storage, 100) // only with the old balance in memory is the key not written
		result, err := eventsrc.Transact(t.Context(), storage, decide, eventsrc.RequestID("once"))
		require.NoError(t, err)
		require.False(t, result.Repeated)
		requireBalances(t, storage, 199, 1)
	})
}

func TestManyOldValuesUseUpNoAttemptsIfAConflictNamesOneStream(t *testing.T) {
	onSessions(t, func(t *testing.T, storage eventsrc.Storage) {
		_, accounts := newAccounts(storage, accountConfig{})
		_, other := newAccounts(storage, accountConfig{})
		for _, view := range []accountView{accounts, other, accounts} {
			result, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
				for i := range 40 {
					view.Emit(tx, strconv.Itoa(i+1), Deposited{1})
				}
				return nil
			})
			require.NoError(t, err)
			require.Zero(t, result.Retries)
		}
		requireBalances(t, storage, 3, 3, 3)
	})
}
