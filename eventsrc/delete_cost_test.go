package eventsrc_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

func TestDeleteTakesOneReadOfTheStreamMoreThanItsStepsByHand(t *testing.T) {
	const roundTrip = 10 * time.Millisecond

	for _, events := range []int{10, 499, 3000} {
		synctest.Test(t, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.InMemory())
			_, writer := newAccounts(eventsrc.On(srv.Client(t)), accountConfig{})
			client := srv.Client(t, eventstore.WithDialer(faultnet.Distance{Inner: srv, RoundTrip: roundTrip}.Dial))
			storage := eventsrc.On(client)

			tripsOf := func(key string, f func(accounts accountView, key string) error) int {
				mustDeposit(t, writer, key, events)
				_, accounts := newAccounts(storage, accountConfig{})

				start := time.Now()
				require.NoError(t, f(accounts, key))
				return int(time.Since(start) / roundTrip)
			}
			get := func(accounts accountView, key string) error { return errorOf(accounts.Get(t.Context(), key)) }
			tripsOf("connect", get)

			read := tripsOf("read", get)
			byHand := tripsOf("by hand", func(accounts accountView, key string) error {
				closed, err := accounts.UpdateState(t.Context(), key, withdrawAll)
				require.NoError(t, err)

				expected := eventstore.ExpectedVersion(closed.Sequence)
				require.NoError(t, errorOf(client.AppendOne(t.Context(), "account-"+key, expected, sampleTombstone)))
				return client.TruncateBefore(t.Context(), "account-"+key, closed.Sequence)
			})
			deletion := tripsOf("deleted", func(accounts accountView, key string) error {
				return accounts.Delete(t.Context(), key, withdrawAll)
			})

			t.Logf("%d events: %d round trips, %d by hand, %d for a read", events, deletion, byHand, read)
			require.LessOrEqual(t, deletion, byHand+read, events)
		})
	}
}
