package eventsrc_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/storagetest"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

const roundTrip = 20 * time.Millisecond

// inDialect returns the options for a server in memory that needs neither TLS nor a login.
func inDialect(d server.Dialect) []eventstoretest.Option {
	d.TLS = false
	return []eventstoretest.Option{eventstoretest.WithServer(server.Config{Dialect: d}), eventstoretest.InMemory(), eventstoretest.NoAuth()}
}

func dialGRPC(t *testing.T, target string, dial func(context.Context, string, string) (net.Conn, error)) *eventstore.Client {
	t.Helper()
	client, err := eventstore.Connect(t.Context(), target, eventstore.WithDialer(dial))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	return client
}

// distantServer starts a server with transactions, and returns a function that connects to it with latency.
func distantServer(t *testing.T) func() *eventstore.Client {
	t.Helper()
	srv := eventstoretest.Run(t, inDialect(server.Dialect261())...)
	return func() *eventstore.Client {
		return dialGRPC(t, srv.GRPCURL(), faultnet.Distance{Inner: srv, RoundTrip: roundTrip}.Dial)
	}
}

// withTransactions runs a test in virtual time, in memory and on a server.
func withTransactions(t *testing.T, test func(t *testing.T, storage eventsrc.Storage)) {
	t.Helper()
	t.Run("memory", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, eventsrc.Memory()) }) })
	t.Run("server", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, eventsrc.On(distantServer(t)())) })
	})
}

func moveMoney(accounts accountView, from, to string, cents int64) func(*eventsrc.Tx) error {
	return func(tx *eventsrc.Tx) error {
		account, err := accounts.Read(tx, from)
		if err != nil {
			return err
		}
		if account.Value.Cents < cents {
			return errFunds
		}
		accounts.Emit(tx, from, Withdrawn{cents})
		accounts.Emit(tx, to, Deposited{cents})
		return nil
	}
}

// funded returns the accounts of a new process, after it has deposited money in the account 1.
func funded(t *testing.T, storage eventsrc.Storage, cents int64) accountView {
	t.Helper()
	_, accounts := newAccounts(storage, accountConfig{})
	_, err := accounts.Update(t.Context(), "1", store(Deposited{cents}))
	require.NoError(t, err)
	return accounts
}

// requireBalances checks the accounts 1, 2 and so on, as a new process reads them.
func requireBalances(t *testing.T, storage eventsrc.Storage, want ...int64) {
	t.Helper()
	_, accounts := newAccounts(storage, accountConfig{})
	for i, cents := range want {
		account, err := accounts.Get(t.Context(), strconv.Itoa(i+1))
		require.NoError(t, err)
		require.Equal(t, cents, account.Value.Cents, "account %d", i+1)
	}
}

func TestAServerPassesTheTestsOfAMultiAppender(t *testing.T) {
	d := server.Dialect261()
	d.TLS = false
	srv := eventstoretest.Run(t, eventstoretest.WithServer(server.Config{Dialect: d}), eventstoretest.ForceEmbedded(), eventstoretest.NoAuth())
	storage := eventsrc.On(dialGRPC(t, srv.GRPCURL(), srv.Dial))
	_, err := storage.(eventsrc.MultiAppender).AppendStreams(t.Context(), nil)
	require.NoError(t, err, "otherwise its tests would be skipped")
	storagetest.Run(t, func(*testing.T) eventsrc.Storage { return storage })
}

func TestATransactionStoresEverythingOrNothing(t *testing.T) {
	withTransactions(t, func(t *testing.T, storage eventsrc.Storage) {
		accounts := funded(t, storage, 100)
		result, err := eventsrc.Transact(t.Context(), storage, moveMoney(accounts, "1", "2", 70))
		require.NoError(t, err)
		require.Equal(t, eventsrc.TxResult{Tokens: []eventsrc.Token{{Stream: "account-1", Sequence: 1}, {Stream: "account-2", Sequence: 0}}}, result)

		emit := func(tx *eventsrc.Tx) { accounts.Emit(tx, "2", Deposited{1}) }
		type unknown struct{ AccountEvent }
		for want, decide := range map[error]func(*eventsrc.Tx) error{
			errFunds:               func(tx *eventsrc.Tx) error { emit(tx); return moveMoney(accounts, "1", "2", 31)(tx) },
			typed.ErrUnknownType:   func(tx *eventsrc.Tx) error { emit(tx); accounts.Emit(tx, "1", unknown{}); return nil },
			eventstore.ErrArgument: func(tx *eventsrc.Tx) error { emit(tx); _, _ = accounts.Read(tx, ""); emit(tx); return nil },
		} {
			result, err = eventsrc.Transact(t.Context(), storage, decide)
			require.ErrorIs(t, err, want)
			require.False(t, eventstore.MaybeApplied(err))
			require.Empty(t, result.Tokens)
		}
		requireBalances(t, storage, 30, 70)
	})
}

func TestATransactionSeesItsOwnEventsInEachView(t *testing.T) {
	withTransactions(t, func(t *testing.T, storage eventsrc.Storage) {
		stream, accounts := newAccounts(storage, accountConfig{})
		counts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, int]{Evolve: func(n int, _ accountEvent) int { return n + 1 }})
		_, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			accounts.Emit(tx, "müller/1", Deposited{5}, Deposited{5})
			if err := moveMoney(accounts, "müller/1", "müller/1", 10)(tx); err != nil {
				return err
			}
			count, err := counts.Read(tx, "müller/1")
			require.Equal(t, 4, count.Value)
			require.Equal(t, int64(3), count.Sequence)
			return err
		})
		require.NoError(t, err)
		account, err := accounts.Get(t.Context(), "müller/1")
		require.NoError(t, err)
		require.Equal(t, int64(10), account.Value.Cents)
	})
}

func TestATransactionRunsAgainIfAKeyThatItOnlyReadsHasChanged(t *testing.T) {
	withTransactions(t, func(t *testing.T, storage eventsrc.Storage) {
		_, accounts := newAccounts(storage, accountConfig{})
		runs := 0
		result, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			first, err := accounts.Read(tx, "1")
			if runs++; runs == 1 {
				funded(t, storage, 8)
			}
			accounts.Emit(tx, "2", Deposited{first.Value.Cents})
			return err
		})
		require.NoError(t, err)
		require.Equal(t, eventsrc.TxResult{Tokens: []eventsrc.Token{{Stream: "account-2"}}, Retries: 1}, result)
		requireBalances(t, storage, 8, 8)
	})
}

func TestAnOldValueIsNoReasonToRefuseATransaction(t *testing.T) {
	for name, ifPoor := range map[string]func(accountView, *eventsrc.Tx) error{
		"an error":      func(accountView, *eventsrc.Tx) error { return errFunds },
		"no events":     func(accountView, *eventsrc.Tx) error { return nil },
		"a failed read": func(accounts accountView, tx *eventsrc.Tx) error { _, err := accounts.Read(tx, ""); return err },
	} {
		t.Run(name, func(t *testing.T) {
			storage := eventsrc.Memory()
			accounts := funded(t, storage, 1)
			funded(t, storage, 99)
			result, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
				if err := moveMoney(accounts, "1", "2", 100)(tx); !errors.Is(err, errFunds) {
					return err
				}
				return ifPoor(accounts, tx)
			})
			require.NoError(t, err)
			require.Zero(t, result.Retries)
			requireBalances(t, storage, 0, 100)
		})
	}
}

func TestTheAttemptsOfATransactionAreLimited(t *testing.T) {
	withTransactions(t, func(t *testing.T, storage eventsrc.Storage) {
		stream := eventsrc.NewStream(storage, "account", accountEvents, eventsrc.WithBackoff(eventsrc.Delays(0, 0)))
		accounts, runs := eventsrc.NewView(stream, accountConfig{Evolve: evolve}), 0
		_, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			accounts.Emit(tx, "1", Deposited{1000})
			accounts.Emit(tx, "2", Deposited{1000})
			runs++
			funded(t, storage, 1)
			return nil
		})
		require.ErrorIs(t, err, eventsrc.ErrTooManyConflicts)
		require.Equal(t, 3, runs)
		requireBalances(t, storage, 3, 0)
	})
}

func TestTransactIsRefusedBeforeItsFunctionRuns(t *testing.T) {
	t.Setenv(string(testenv.GRPC), "")
	synctest.Test(t, func(t *testing.T) {
		old, current := eventstoretest.Run(t, inDialect(server.Dialect2310())...), eventstoretest.Run(t, inDialect(server.Dialect261())...)
		for says, storage := range map[string]eventsrc.Storage{
			"before 25.1.1":   eventsrc.On(dialGRPC(t, old.GRPCURL(), old.Dial)),
			"over TCP":        eventsrc.On(current.Client(t)),
			"eventsrc.joined": eventsrc.Join(eventsrc.Memory(), eventsrc.Memory()),
			"spy":             &spy{Storage: eventsrc.Memory()},
		} {
			_, err := eventsrc.Transact(t.Context(), storage, func(*eventsrc.Tx) error { return errors.New("it has run") })
			require.ErrorIs(t, err, errors.ErrUnsupported)
			require.ErrorContains(t, err, says)
		}
	})
}

func TestTransactOnALazyClientWaitsToLearnTheFeaturesOfTheServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errHasRun := errors.New("it has run")
		old, current := eventstoretest.Run(t, inDialect(server.Dialect2310())...), eventstoretest.Run(t, inDialect(server.Dialect261())...)
		for srv, want := range map[*eventstoretest.Server]error{old: errors.ErrUnsupported, current: errHasRun} {
			url := srv.GRPCURL()
			srv.Refuse()
			time.AfterFunc(time.Second, srv.Accept)
			client, err := eventstore.Connect(t.Context(), url, eventstore.WithDialer(srv.Dial), eventstore.WithLazyConnect())
			require.NoError(t, err)
			_, err = eventsrc.Transact(t.Context(), eventsrc.On(client), func(*eventsrc.Tx) error { return errHasRun })
			require.NoError(t, client.Close())
			require.ErrorIs(t, err, want)
		}
	})
}

func TestMistakesWithTransact(t *testing.T) {
	storage := eventsrc.Memory()
	accounts, again, elsewhere := funded(t, storage, 1), funded(t, storage, 1), funded(t, eventsrc.Memory(), 1)
	for says, decide := range map[string]func(*eventsrc.Tx){
		"a different storage":  func(tx *eventsrc.Tx) { elsewhere.Emit(tx, "2", Deposited{1}) },
		"another Stream value": func(tx *eventsrc.Tx) { again.Emit(tx, "1", Deposited{1}) },
		"at most 1000 streams": func(tx *eventsrc.Tx) {
			for i := range 1001 {
				accounts.Emit(tx, strconv.Itoa(i+1), Deposited{1})
			}
		},
	} {
		_, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			accounts.Emit(tx, "1", Deposited{1})
			decide(tx)
			return nil
		})
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, says)
	}
	_, err := eventsrc.Transact(t.Context(), storage, moveMoney(accounts, "1", "2", 1), eventsrc.RequestID(""))
	require.ErrorIs(t, err, eventstore.ErrArgument)

	var kept *eventsrc.Tx
	_, err = eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error { kept = tx; return nil })
	require.NoError(t, err)
	require.Panics(t, func() { accounts.Emit(kept, "1", Deposited{1}) })
	requireBalances(t, storage, 2, 0)
}

func TestATransactionCanUseAThousandStreams(t *testing.T) {
	withTransactions(t, func(t *testing.T, storage eventsrc.Storage) {
		_, accounts := newAccounts(storage, accountConfig{})
		result, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			for i := range testenv.ByLane(100, 1000) {
				accounts.Emit(tx, strconv.Itoa(i), Opened{strings.Repeat("x", 100)})
			}
			return nil
		})
		require.NoError(t, err)
		require.Len(t, result.Tokens, testenv.ByLane(100, 1000))
	})
}

func TestAPanicInATransactionFreesItsKeys(t *testing.T) {
	withTransactions(t, func(t *testing.T, storage eventsrc.Storage) {
		accounts, runs := funded(t, storage, 5), 0
		funded(t, storage, 5) // after the conflict, the transaction keeps the turns during its second run
		require.PanicsWithValue(t, "broken", func() {
			_, _ = eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
				if runs++; runs == 2 {
					panic("broken")
				}
				return moveMoney(accounts, "1", "2", 5)(tx)
			})
		})
		began := time.Now()
		_, err := accounts.Update(t.Context(), "1", withdraw(10))
		require.NoError(t, err)
		require.Less(t, time.Since(began), 10*roundTrip)
	})
}

func TestATransferOfCachedAccountsTakesOneRoundTrip(t *testing.T) {
	for name, withID := range map[string]bool{"plain": false, "with a RequestID": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				storage := eventsrc.On(distantServer(t)())
				accounts := funded(t, storage, 100)
				for i := range 4 {
					var opts []eventsrc.WriteOption
					if withID {
						opts = append(opts, eventsrc.RequestID(strconv.Itoa(i)))
					}
					began := time.Now()
					_, err := eventsrc.Transact(t.Context(), storage, moveMoney(accounts, "1", "2", 1), opts...)
					require.NoError(t, err)
					_, err = accounts.Update(t.Context(), "2", withdraw(1), eventsrc.RequestID(fmt.Sprint("update ", i)))
					require.NoError(t, err)
					if i > 0 {
						require.Equal(t, 2*roundTrip, time.Since(began), "one for the transfer, and one for the update")
					}
				}
			})
		})
	}
}

// The callers of one process take turns, so that neither kind starves or uses up the attempts of the other.
func TestTransactionsAndUpdatesOfOneProcessHaveNoConflicts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := eventsrc.On(distantServer(t)())
		accounts, began := funded(t, storage, 1000), time.Now()
		_, err := accounts.Update(t.Context(), "2", store(Deposited{1000}))
		require.NoError(t, err)
		var retries atomic.Int64
		errs := make([]error, 8)
		var group sync.WaitGroup
		for i := range errs {
			group.Go(func() {
				from, to := strconv.Itoa(1+i%2), strconv.Itoa(2-i%2)
				for range 10 {
					var result eventsrc.TxResult
					var err error
					if i < 4 {
						result, err = eventsrc.Transact(t.Context(), storage, moveMoney(accounts, from, to, 1))
					} else {
						_, err = accounts.Update(t.Context(), from, withdraw(1))
					}
					retries.Add(int64(result.Retries))
					errs[i] = errors.Join(errs[i], err)
				}
			})
		}
		group.Wait()
		require.NoError(t, errors.Join(errs...))
		require.Zero(t, retries.Load())
		require.LessOrEqual(t, time.Since(began), 82*roundTrip, "no append was in vain")
		requireBalances(t, storage, 980, 980)
	})
}

func TestTransactionsThatOnlyReadAKeyDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := eventsrc.On(distantServer(t)())
		accounts, errs := funded(t, storage, 1), make([]error, 20)
		var began time.Time
		for range 2 { // the first time fills the cache
			began = time.Now()
			var group sync.WaitGroup
			for i := range errs {
				group.Go(func() {
					_, errs[i] = eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
						_, err := accounts.Read(tx, "1")
						accounts.Emit(tx, strconv.Itoa(i+2), Deposited{1})
						return err
					})
				})
			}
			group.Wait()
			require.NoError(t, errors.Join(errs...))
		}
		require.Equal(t, roundTrip, time.Since(began))
	})
}

func TestARejectionIsConfirmedInOneRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := eventsrc.On(distantServer(t)())
		accounts := funded(t, storage, 1)
		var began time.Time
		for _, reason := range []error{nil, errFunds} { // the first time fills the cache
			began = time.Now()
			_, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
				for i := range 10 {
					accounts.Emit(tx, strconv.Itoa(i), Deposited{1})
				}
				return reason
			})
			require.Equal(t, reason, err)
		}
		require.Equal(t, roundTrip, time.Since(began))
	})
}

func TestTheReadsOfATransactionDoNotCostItItsTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := eventsrc.On(distantServer(t)())
		_, accounts := newAccounts(storage, accountConfig{CacheSize: 5})
		busy, stop := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		writer.Go(func() {
			for busy.Err() == nil {
				_, _ = accounts.Update(busy, "0", store(Deposited{1}))
			}
		})
		_, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			for i := range 60 { // the reads take more than a second
				accounts.Emit(tx, strconv.Itoa(i), Deposited{1})
			}
			return nil
		})
		stop()
		writer.Wait()
		require.NoError(t, err)
	})
}

func TestASlowTransactionDelaysOthersForASecondAtMost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := eventsrc.Memory()
		accounts, runs := funded(t, storage, 5), 0
		funded(t, storage, 5)
		_, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			failed := moveMoney(accounts, "1", "2", 5)(tx)
			if runs++; runs == 2 { // it has the turn, and waits for a call that needs it
				began := time.Now()
				_, err := accounts.Update(t.Context(), "1", withdraw(1))
				require.NoError(t, err)
				require.InDelta(t, time.Second, time.Since(began), float64(100*time.Millisecond))
			}
			return failed
		})
		require.NoError(t, err)
		requireBalances(t, storage, 4, 5)
	})
}
