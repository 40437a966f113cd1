package eventsrc_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// writeAndDelete stores the events 0 to 2 in a stream as another process, and deletes the stream.
func writeAndDelete(t *testing.T, client *eventstore.Client, stream string) {
	t.Helper()
	_, err := client.Append(t.Context(), stream, eventstore.NoStream, accountEvents.Encode(Deposited{1}, Deposited{1}, Deposited{1}))
	require.NoError(t, err)
	_, err = client.Delete(t.Context(), stream, eventstore.Any)
	require.NoError(t, err)
}

// The process has seen the keys without events. The server accepts NoStream for a deleted stream, and continues its numbers.
func TestAResultHasTheStoredNumberAfterADeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		storage := &spy{Storage: eventsrc.On(client), beforeAppend: func(context.Context, string) error {
			time.Sleep(time.Millisecond)
			return nil
		}}
		stream, accounts := newAccounts(storage, accountConfig{
			Evolve:         func(a Account, e accountEvent) Account { return Account{Cents: 10*a.Cents + e.Event.Number} },
			AllowTruncated: true,
		})
		for _, key := range []string{"update", "insert", "if", "round"} {
			_, err := accounts.Get(t.Context(), key)
			require.NoError(t, err)
			writeAndDelete(t, client, "account-"+key)
		}

		after, err := accounts.Update(t.Context(), "update", store(Deposited{1}, Deposited{1}))
		require.NoError(t, err)
		require.Equal(t, eventsrc.Token{Stream: "account-update", Sequence: 4}, after.Token())
		require.EqualValues(t, 34, after.Value.Cents)
		after, err = accounts.Update(t.Context(), "update", store(Deposited{1}))
		require.NoError(t, err)
		require.Equal(t, [2]int64{5, 345}, [2]int64{after.Sequence, after.Value.Cents})

		for key, o := range map[string]eventsrc.Operation[AccountEvent]{
			"insert": stream.Insert(Deposited{1}), "if": accounts.If("if", hasCents(0), Deposited{1}),
		} {
			result, err := stream.Save(t.Context(), key, o)
			require.NoError(t, err)
			require.EqualValues(t, 3, result.Sequence, key)
		}

		var callers sync.WaitGroup
		callers.Go(func() { // the others wait, and get the turn with the empty value in memory
			_, err := accounts.Update(t.Context(), "round", slowly(time.Millisecond, store(Deposited{1})), eventsrc.With("bad", func() {}))
			assert.Error(t, err)
		})
		for _, want := range [][2]int64{{3, 3}, {4, 34}, {5, 345}} {
			synctest.Wait()
			callers.Go(func() {
				after, err := accounts.Update(t.Context(), "round", store(Deposited{1}))
				assert.Equal(t, want, [2]int64{after.Sequence, after.Value.Cents})
				assert.NoError(t, err)
			})
		}
		callers.Wait()

		prices := eventsrc.NewValues[int](storage, "price")
		_, err = prices.Get(t.Context(), "7")
		require.NoError(t, err)
		writeAndDelete(t, client, "price-7")
		for i := range 2 {
			change, err := prices.Save(t.Context(), "7", eventsrc.Put(5), eventsrc.RequestID("a"))
			require.NoError(t, err)
			require.EqualValues(t, 3, change.New.Sequence)
			require.Equal(t, i == 1, change.Repeated)
		}
	})
}
