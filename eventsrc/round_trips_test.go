package eventsrc_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

// idleTime is so long that no earlier read of a stream counts anymore.
const idleTime = 5 * time.Second

// distantReplicas starts the processes of a service, whose server is a roundTrip away.
type distantReplicas struct {
	connect func() *eventstore.Client
	// missing is how many round trips the read of a missing stream takes. Over gRPC, a second one rules out that the
	// stream was deleted.
	missing int
}

// start returns a process that has connected, and knows none of the keys that the tests use.
func (r distantReplicas) start(t *testing.T) (accountStream, accountView) {
	t.Helper()
	stream, accounts := newAccounts(eventsrc.On(r.connect()), accountConfig{})
	mustDeposit(t, accounts, "warm", 1)
	return stream, accounts
}

// overEachProtocol runs a test in virtual time, over TCP and over gRPC.
func overEachProtocol(t *testing.T, test func(*testing.T, distantReplicas)) {
	t.Helper()
	t.Run("TCP", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.InMemory())
			distance := faultnet.Distance{Inner: srv, RoundTrip: roundTrip}
			connect := func() *eventstore.Client { return srv.Client(t, eventstore.WithDialer(distance.Dial)) }
			test(t, distantReplicas{connect: connect, missing: 1})
		})
	})
	t.Run("gRPC", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, distantReplicas{connect: distantServer(t), missing: 2}) })
	})
}

func roundTripsOf(f func()) int {
	start := time.Now()
	f()
	return int(time.Since(start) / roundTrip)
}

func TestACommandOnAnIdleKeyTakesTwoRoundTrips(t *testing.T) {
	for name, option := range map[string]func(string) eventsrc.WriteOption{
		"no ID":     func(id string) eventsrc.WriteOption { return eventsrc.With("note", id) },
		"RequestID": eventsrc.RequestID,
		"Once":      eventsrc.Once,
	} {
		t.Run(name, func(t *testing.T) {
			overEachProtocol(t, func(t *testing.T, replicas distantReplicas) {
				_, one := replicas.start(t)
				_, other := replicas.start(t)
				mustDeposit(t, one, "7", 1, option("one"))
				mustDeposit(t, other, "7", 1, option("other"))

				for i, accounts := range []accountView{one, other, one, one, other} {
					time.Sleep(idleTime)
					trips := roundTripsOf(func() {
						after := mustDeposit(t, accounts, "7", 1, option(fmt.Sprint(i)))
						require.EqualValues(t, i+3, after.Value.Cents)
					})
					assert.Equal(t, 2, trips, "command %d", i)
				}
			})
		})
	}
}

func TestGetSavesTheNextCommandItsRead(t *testing.T) {
	overEachProtocol(t, func(t *testing.T, replicas distantReplicas) {
		_, accounts := replicas.start(t)
		mustDeposit(t, accounts, "7", 1)

		for pause, want := range map[time.Duration]int{0: 1, idleTime: 2} {
			time.Sleep(idleTime)
			require.NoError(t, errorOf(accounts.Get(t.Context(), "7")))
			time.Sleep(pause)
			assert.Equal(t, want, roundTripsOf(func() { mustDeposit(t, accounts, "7", 1) }), "after %v", pause)
		}
	})
}

// A storage is restored without a reconnect, and gets as many events as it had. One view has cached the old ones.
func TestGetDoesNotConfirmAStateOfOtherEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		storage := &spy{Storage: eventsrc.Memory()}
		stream, accounts := newAccounts(storage, accountConfig{})
		statements := eventsrc.NewView(stream, accountConfig{Name: "statement", Evolve: evolve})
		mustDeposit(t, accounts, "7", 100)
		time.Sleep(idleTime)

		storage.Storage = eventsrc.Memory()
		_, other := newAccounts(storage, accountConfig{})
		mustDeposit(t, other, "7", 1)

		require.NoError(t, errorOf(statements.Get(t.Context(), "7")))
		require.ErrorIs(t, errorOf(accounts.Update(t.Context(), "7", withdraw(100))), errFunds)
	})
}

// lateReader calls a function once, between a read and its reply.
type lateReader struct {
	eventsrc.Storage
	meanwhile func()
}

func (r *lateReader) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	page, err := r.Storage.ReadPage(ctx, stream, from, count)
	if f := r.meanwhile; f != nil {
		r.meanwhile = nil
		f()
	}
	return page, err
}

func TestThePageOfASearchDoesNotHideADeletionThatGetHasSeen(t *testing.T) {
	storage := &lateReader{Storage: eventsrc.Memory()}
	_, accounts := newAccounts(storage, accountConfig{})
	mustDeposit(t, accounts, "7", 1)

	storage.meanwhile = func() {
		require.NoError(t, storage.TruncateBefore(t.Context(), "account-7", 1))
		require.ErrorIs(t, errorOf(accounts.Get(t.Context(), "7")), eventsrc.ErrTruncated)
	}
	_, err := accounts.Update(t.Context(), "7", depositCents(1), eventsrc.RequestID("a"))
	require.ErrorIs(t, err, eventsrc.ErrTruncated)
}

func TestACommandOnANewKeyReadsOnce(t *testing.T) {
	overEachProtocol(t, func(t *testing.T, replicas distantReplicas) {
		_, accounts := replicas.start(t)
		assert.Equal(t, replicas.missing+1, roundTripsOf(func() { mustDeposit(t, accounts, "7", 1) }))
	})
}

func TestACallReadsOnce(t *testing.T) {
	overEachProtocol(t, func(t *testing.T, replicas distantReplicas) {
		one, _ := replicas.start(t)
		other, _ := replicas.start(t)
		call := func(stream accountStream, id string) int {
			time.Sleep(idleTime)
			return roundTripsOf(func() {
				result, err := stream.Call(t.Context(), "7", id, func(context.Context, string) (AccountEvent, error) {
					return Deposited{1}, nil
				})
				require.NoError(t, err)
				require.False(t, result.Repeated)
			})
		}

		assert.Equal(t, replicas.missing+1, call(one, "a"), "a new stream")
		assert.Equal(t, 2, call(other, "b"), "a stream that the replica does not know")
		assert.Equal(t, 2, call(one, "c"), "a stream that another replica has written")
		assert.Equal(t, 2, call(one, "d"), "an idle stream")
	})
}

// While a call runs, another replica stores its outcome, and the stream is deleted. The append would recreate it.
func TestACallNoticesThatItsNewStreamWasDeleted(t *testing.T) {
	for name, isSlow := range map[string]bool{"by another client during a slow call": true, "by its own client": false} {
		t.Run(name, func(t *testing.T) {
			overEachProtocol(t, func(t *testing.T, replicas distantReplicas) {
				client := replicas.connect()
				stream, _ := newAccounts(eventsrc.On(client), accountConfig{})
				_, other := replicas.start(t)

				_, err := stream.Call(t.Context(), "7", "a", func(ctx context.Context, _ string) (AccountEvent, error) {
					mustDeposit(t, other, "7", 1, eventsrc.Once("a")) //nolint:contextcheck // the other replica has its own
					deleter := client
					if isSlow {
						deleter = replicas.connect()
						time.Sleep(idleTime)
					}
					return Deposited{1}, errorOf(deleter.Delete(ctx, "account-7", eventstore.Any))
				})
				require.ErrorIs(t, err, eventsrc.ErrTruncated)
			})
		})
	}
}
