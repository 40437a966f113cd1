package eventsrc_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

func TestARepeatedTransactionHasTheFirstResult(t *testing.T) {
	withTransactions(t, func(t *testing.T, storage eventsrc.Storage) {
		first, id := funded(t, storage, 100), eventsrc.RequestID("zahlung-ä")
		_, stale := newAccounts(storage, accountConfig{})
		_, err := eventsrc.Transact(t.Context(), storage, moveMoney(stale, "1", "2", 101), id)
		require.ErrorIs(t, err, errFunds, "a call that has stored nothing does not count")
		want, err := eventsrc.Transact(t.Context(), storage, moveMoney(first, "1", "2", 70), id)
		require.NoError(t, err)
		require.False(t, want.Repeated)

		want.Repeated = true
		_, fresh := newAccounts(storage, accountConfig{})
		for name, repeat := range map[string]func(*eventsrc.Tx) error{
			"in the same process":     moveMoney(first, "1", "2", 70),
			"with old values":         moveMoney(stale, "1", "2", 70),
			"in a new process":        moveMoney(fresh, "1", "2", 70),
			"with enough money again": moveMoney(first, "1", "2", 1),
			"with a new random key":   moveMoney(first, "1", uuid.NewString(), 1),
			"that refuses at once":    func(*eventsrc.Tx) error { return errFunds },
			"that emits nothing":      func(tx *eventsrc.Tx) error { _, err := first.Read(tx, "2"); return err },
		} {
			result, err := eventsrc.Transact(t.Context(), storage, repeat, id)
			require.NoError(t, err, name)
			require.Equal(t, want, result, name)
		}
		_, err = eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error { first.Emit(tx, "3", Deposited{1}); return nil }, id)
		require.ErrorIs(t, err, eventstore.ErrArgument, "another transaction has the same id")
		require.False(t, eventstore.MaybeApplied(err))
		requireBalances(t, storage, 30, 70, 0)
	})
}

// The strings of this test are a stored format, and never change.
func TestTheReceiptOfATransaction(t *testing.T) {
	const stream, text = "eventsrc_transaction-pay", `{"stored":[{"stream":"account-1","last":1},{"stream":"account-2","last":0}],"checked":["account-frozen"]}`
	storage := eventsrc.Memory()
	accounts := funded(t, storage, 100)
	pay := func() (eventsrc.TxResult, error) {
		return eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			if frozen, err := accounts.Read(tx, "frozen"); err != nil || frozen.Exists() {
				return errFunds
			}
			return moveMoney(accounts, "1", "2", 10)(tx)
		}, eventsrc.RequestID("pay"))
	}
	want, err := pay()
	require.NoError(t, err)
	page, err := storage.ReadPage(t.Context(), stream, 0, 10)
	require.NoError(t, err)
	require.Len(t, page.Events, 1)
	require.Equal(t, "$eventsrcTransaction", page.Events[0].Event.Type)
	require.JSONEq(t, text, string(page.Events[0].Event.Data))

	_, err = accounts.Update(t.Context(), "frozen", store(Opened{}))
	require.NoError(t, err)
	require.NoError(t, storage.TruncateBefore(t.Context(), "account-2", 1))
	result, err := pay()
	require.NoError(t, err, "the function has ended before it used a key that got events")
	require.Equal(t, eventsrc.TxResult{Tokens: want.Tokens, Repeated: true}, result)

	require.NoError(t, storage.TruncateBefore(t.Context(), stream, 1))
	_, err = eventsrc.Transact(t.Context(), storage, moveMoney(accounts, "1", "3", 10), eventsrc.RequestID("pay"))
	require.True(t, eventstore.MaybeApplied(err), err)
	require.ErrorContains(t, err, "receipt")
	requireBalances(t, storage, 90)
}

// severalSpy is a storage whose appends to several streams go through a function.
type severalSpy struct {
	eventsrc.MultiAppender
	around func(store func() error) error
}

func (s *severalSpy) AppendStreams(ctx context.Context, appends []eventstore.StreamAppend) (results []eventstore.WriteResult, err error) {
	if len(appends) == 0 {
		return s.MultiAppender.AppendStreams(ctx, nil)
	}
	err = s.around(func() (err error) {
		results, err = s.MultiAppender.AppendStreams(ctx, appends)
		return err
	})
	return results, err
}

func TestALostReplyNeverStoresATransactionTwice(t *testing.T) {
	lost := &eventstore.OpError{Op: "append", Unknown: true, Err: eventstore.ErrTimeout}
	for name, test := range map[string]struct {
		isStored, isOvertaken bool
		want                  []int64
	}{
		"it was stored":                      {true, false, []int64{90, 10}},
		"it was stored before another event": {true, true, []int64{91, 10}},
		"another event is in its place":      {false, true, []int64{91, 10}},
		"it may still arrive":                {false, false, []int64{100, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			storage := &severalSpy{MultiAppender: eventsrc.Memory().(eventsrc.MultiAppender)}
			storage.around = func(store func() error) error {
				storage.around = func(store func() error) error { return store() }
				if test.isStored {
					require.NoError(t, store())
				}
				if test.isOvertaken {
					funded(t, storage, 1)
				}
				return lost
			}
			result, err := eventsrc.Transact(t.Context(), storage, moveMoney(funded(t, storage, 100), "1", "2", 10))
			if test.isStored || test.isOvertaken {
				require.NoError(t, err)
				require.Equal(t, eventsrc.Token{Stream: "account-2"}, result.Tokens[1])
			} else {
				require.True(t, eventstore.MaybeApplied(err), err)
			}
			requireBalances(t, storage, test.want...)
		})
	}
}

func TestATransactionNoticesARestoredBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var servers [2]*eventstoretest.Server
		var direct [2]eventsrc.Storage
		for i, cents := range []int64{100, 3} { // both have one event, so the expected version cannot tell them apart
			servers[i] = eventstoretest.Run(t, inDialect(server.Dialect261())...)
			direct[i] = eventsrc.On(dialGRPC(t, servers[i].GRPCURL(), servers[i].Dial))
			funded(t, direct[i], cents)
		}
		var serving atomic.Int64
		storage := eventsrc.On(dialGRPC(t, servers[0].GRPCURL(), func(ctx context.Context, network, addr string) (net.Conn, error) {
			return servers[serving.Load()].Dial(ctx, network, addr)
		}))
		_, accounts := newAccounts(storage, accountConfig{})
		_, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			failed := moveMoney(accounts, "1", "2", 50)(tx)
			if serving.Swap(1) == 0 {
				servers[0].Cut()
				time.Sleep(time.Second)
			}
			return failed
		})
		require.ErrorIs(t, err, errFunds)
		requireBalances(t, direct[1], 3, 0)
	})
}

func TestATransactionHasTheStoredNumbersAfterADeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := distantServer(t)()
		storage := eventsrc.On(client)
		_, accounts := newAccounts(storage, accountConfig{AllowTruncated: true})
		_, err := accounts.Get(t.Context(), "1")
		require.NoError(t, err)
		funded(t, storage, 5)
		_, err = client.Delete(t.Context(), "account-1", eventstore.Any)
		require.NoError(t, err)
		for sequence := range int64(2) {
			result, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
				accounts.Emit(tx, "1", Deposited{1})
				return nil
			})
			require.NoError(t, err)
			require.Equal(t, []eventsrc.Token{{Stream: "account-1", Sequence: sequence + 1}}, result.Tokens)
		}
	})
}

func TestATransactionStoresMetadataAndSnapshots(t *testing.T) {
	withTransactions(t, func(t *testing.T, storage eventsrc.Storage) {
		stream := eventsrc.NewStream(storage, "account", accountEvents.MetadataFromContext())
		accounts := eventsrc.NewView(stream, accountConfig{Evolve: evolve, Snapshots: eventsrc.MemorySnapshots(), SnapshotEvery: 2})
		_, err := eventsrc.Transact(typed.WithMetadata(t.Context(), "user", "ann"), storage, func(tx *eventsrc.Tx) error {
			accounts.Emit(tx, "1", Deposited{1}, Deposited{2})
			accounts.Emit(tx, "2", Deposited{1}, Deposited{2})
			return nil
		}, eventsrc.With("via", "test"))
		require.NoError(t, err)
		for _, key := range []string{"1", "2"} {
			snapshot, err := accounts.Get(t.Context(), key, eventsrc.Stored())
			require.NoError(t, err)
			require.Equal(t, int64(3), snapshot.Value.Cents)
			page, err := storage.ReadPage(t.Context(), "account-"+key, 1, 1)
			require.NoError(t, err)
			require.Regexp(t, `"user": ?"ann"`, string(page.Events[0].Event.Metadata))
			require.Regexp(t, `"via": ?"test"`, string(page.Events[0].Event.Metadata))
		}
	})
}

func TestATransactionDoesNotStoreErasedDataAgain(t *testing.T) {
	for _, test := range []struct {
		person      string
		isAfterEmit bool
	}{{"7", false}, {"8", false}, {"8", true}} {
		for name, keep := range map[string]time.Duration{"with a cache": time.Minute, "without": 0} {
			t.Run(fmt.Sprint(test, name), func(t *testing.T) {
				storage, all := eventsrc.Memory(), typed.MemoryKeys()
				keys := all
				if keep > 0 {
					keys = typed.CachedKeys(all, keep)
				}
				view := func(category string, keys typed.Keys) *eventsrc.View[any, string] {
					return eventsrc.NewView(eventsrc.NewStream(storage, category, patientEvents.Personal(keys)), eventsrc.ViewConfig[any, string]{Evolve: nameOf})
				}
				patients, letters := view("patient", keys), view("letter", keys)
				_, err := patients.Update(t.Context(), "7", func(string) ([]any, error) { return []any{ann}, nil })
				require.NoError(t, err)
				var seen []string
				write := func(key, person string) {
					_, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
						patient, err := patients.Read(tx, "7")
						emit := sync.OnceFunc(func() { letters.Emit(tx, key, shout(person, patient.Value)...) })
						defer emit()
						if seen = append(seen, patient.Value); len(seen) == 2 {
							if test.isAfterEmit {
								emit()
							}
							require.NoError(t, all.Erase(t.Context(), "7"))
						}
						return err
					})
					require.NoError(t, err)
				}
				write("before", "7")
				letter, err := view("letter", all).Get(t.Context(), "before")
				require.NoError(t, err)
				require.Equal(t, "ANN", letter.Value)
				page, err := storage.ReadPage(t.Context(), "letter-before", 0, 1)
				require.NoError(t, err)
				require.NotContains(t, string(page.Events[0].Event.Data), `"ANN"`) // without the quotes, base64 can contain it

				write("after", test.person)
				require.Equal(t, []string{"Ann", "Ann", ""}, seen)
				for _, key := range []string{"before", "after"} {
					letter, err = letters.Get(t.Context(), key)
					require.NoError(t, err)
					require.Empty(t, letter.Value, key)
				}
			})
		}
	}
}

func TestARepeatedCreationReturnsTheFirstKeys(t *testing.T) {
	withTransactions(t, func(t *testing.T, storage eventsrc.Storage) {
		accounts := funded(t, storage, 100)
		view := func(category string) *eventsrc.View[AccountEvent, Account] {
			return eventsrc.NewView(eventsrc.NewStream(storage, category, accountEvents), accountConfig{Evolve: evolve})
		}
		loans, cards := view("loan"), view("card")
		create := func(result error, views ...*eventsrc.View[AccountEvent, Account]) (eventsrc.TxResult, error) {
			return eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
				for _, v := range views {
					v.Emit(tx, uuid.NewString(), Opened{})
				}
				return result
			}, eventsrc.RequestID("sign-up"))
		}
		want, err := create(nil, accounts, loans)
		require.NoError(t, err)
		want.Repeated = true

		got, err := create(nil, loans, accounts)
		require.NoError(t, err)
		require.Equal(t, want, got)
		got, err = create(errFunds, accounts)
		require.NoError(t, err, "the repeat has ended early")
		require.Equal(t, want, got)

		_, err = create(nil, accounts)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		_, err = create(errFunds, cards)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		_, err = eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
			accounts.Emit(tx, "1", Deposited{1})
			loans.Emit(tx, uuid.NewString(), Opened{})
			return nil
		}, eventsrc.RequestID("sign-up"))
		require.ErrorIs(t, err, eventstore.ErrArgument, "account 1 exists")
	})
}

func TestATransactionWritesWithTheCredentialsOfItsViews(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := distantServer(t)()
		_, accounts := newAccounts(eventsrc.On(client, eventstore.As("ops", "changeit")), accountConfig{})
		deposit := func(opts ...eventstore.CallOption) error {
			_, err := eventsrc.Transact(t.Context(), eventsrc.On(client, opts...), func(tx *eventsrc.Tx) error {
				accounts.Emit(tx, "1", Deposited{1})
				return nil
			})
			return err
		}
		require.ErrorContains(t, deposit(), "other credentials")
		require.ErrorContains(t, deposit(eventstore.As("admin", "changeit")), "other credentials")
		require.NoError(t, deposit(eventstore.As("ops", "changeit")))
	})
}

func TestTheReceiptOfACreation(t *testing.T) {
	storage := eventsrc.Memory()
	accounts := funded(t, storage, 100)
	_, err := eventsrc.Transact(t.Context(), storage, func(tx *eventsrc.Tx) error {
		accounts.Emit(tx, "new", Opened{})
		return nil
	}, eventsrc.RequestID("open"))
	require.NoError(t, err)
	page, err := storage.ReadPage(t.Context(), "eventsrc_transaction-open", 0, 10)
	require.NoError(t, err)
	require.JSONEq(t, `{"stored":[{"stream":"account-new","last":0}],"created":["account"]}`, string(page.Events[0].Event.Data))
}
