package eventsrc_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
	"github.com/goeventstore/eventstore/messages"
)

// duringRecreation runs a test just after a rival has recreated account 7 with a deposit of 5 as event 1.
func duringRecreation(t *testing.T, test func(t *testing.T, accounts accountView), opts ...eventstore.Option) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := slowleader.Run(t)
		rival := srv.Client(t)
		_, accounts := newAccounts(eventsrc.On(srv.Client(t, opts...)), accountConfig{AllowTruncated: true})
		slowleader.Deleted(t, rival, "account-7")
		require.NoError(t, errorOf(rival.Append(t.Context(), "account-7", eventstore.NoStream, accountEvents.Encode(Deposited{5}))))
		test(t, accounts)
	})
}

func TestTheEventThatRecreatesAStreamIsNotTakenForDeleted(t *testing.T) {
	duringRecreation(t, func(t *testing.T, accounts accountView) { requireBalance(t, 5, accounts) })
	for _, opts := range [][]eventsrc.WriteOption{nil, {eventsrc.RequestID("a")}} {
		duringRecreation(t, func(t *testing.T, accounts accountView) {
			require.EqualValues(t, 6, mustDeposit(t, accounts, "7", 1, opts...).Value.Cents)
		})
	}
}

// A client that may not write cannot ask the leader, so its first state is empty.
func TestTheNextReadCorrectsAStateThatLookedDeleted(t *testing.T) {
	for _, opts := range [][]eventsrc.GetOption{nil, {eventsrc.AtLeast(1)}} {
		duringRecreation(t, func(t *testing.T, accounts accountView) {
			requireBalance(t, 0, accounts)
			time.Sleep(slowleader.Recreation)
			account, err := accounts.Get(t.Context(), "7", opts...)
			require.NoError(t, err)
			require.EqualValues(t, 5, account.Value.Cents)
		}, eventstore.WithReadOnly())
	}
}

func TestFollowGetsAnEventThatLookedDeleted(t *testing.T) {
	duringRecreation(t, func(t *testing.T, accounts accountView) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for account, err := range accounts.Follow(ctx, "7", eventstore.At(1)) {
			require.NoError(t, err)
			if account.Value.Cents == 5 {
				return
			}
		}
		t.Fatal("Follow has ended")
	}, eventstore.WithReadOnly())
}

func TestTheRequestsOfALoneWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		client := srv.Client(t)
		var requests atomic.Int64
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if !f.FromServer && f.Command != messages.HeartbeatRequest {
				requests.Add(1)
			}
			return eventstoretest.Pass
		})
		for _, events := range []int{0, 1, 499} {
			key := strconv.Itoa(events)
			require.NoError(t, errorOf(client.Append(t.Context(), "account-"+key, eventstore.Any, accountEvents.Encode(deposits(events)...))))
			_, accounts := newAccounts(eventsrc.On(client), accountConfig{})
			start := time.Now()
			for i, want := range []int{2, 1, 1} { // a read and an append, and then only appends
				requests.Store(0)
				mustDeposit(t, accounts, key, 1, eventsrc.RequestID(strconv.Itoa(i)))
				require.EqualValues(t, want, requests.Load(), "command %d after %d events", i, events)
			}
			require.Zero(t, time.Since(start))
		}
	})
}

func TestAValueWithARequestIDIsReadOnce(t *testing.T) {
	storage := &spy{Storage: eventsrc.Memory()}
	for price := range 10 {
		storage.reads.Store(0)
		change, err := eventsrc.NewValues[int](storage, "price").Save(t.Context(), "7", eventsrc.Put(price+1), eventsrc.RequestID(strconv.Itoa(price)))
		require.NoError(t, err)
		require.Equal(t, price, change.Old.Value)
		require.EqualValues(t, 1, storage.reads.Load())
	}
}

// The question whether a stream is still deleted is an append, and has the same limits.
func TestTheReadOfADeletedStreamOutlastsWriteTimeouts(t *testing.T) {
	for name, tt := range map[string]struct {
		timeouts int32
		opts     []eventstore.Option
		want     error
	}{
		"two timeouts":     {2, nil, nil},
		"too many of them": {3, []eventstore.Option{eventstore.WithMaxAttempts(3)}, eventstore.ErrRetriesExhausted},
		"endless ones":     {1000, nil, context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				client := srv.Client(t, tt.opts...)
				slowleader.Deleted(t, client, "account-7")
				timeout, err := (&messages.AppendCompleted{Result: messages.CommitTimeout, First: -1, Last: -1}).AppendTo(nil)
				require.NoError(t, err)
				var appends atomic.Int32
				srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == messages.WriteEvents && appends.Add(1) <= tt.timeouts {
						return eventstoretest.Answer(messages.WriteEventsCompleted, timeout)
					}
					return eventstoretest.Pass
				})
				_, accounts := newAccounts(eventsrc.On(client), accountConfig{AllowTruncated: true})
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err = accounts.Get(ctx, "7")
				require.ErrorIs(t, err, tt.want)
				require.False(t, eventstore.MaybeApplied(err))
			})
		})
	}
}
