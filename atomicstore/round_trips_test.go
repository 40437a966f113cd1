package atomicstore_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

func TestARequestOnAnIdleScopeTakesTwoRoundTrips(t *testing.T) {
	const roundTrip, idleTime = 20 * time.Millisecond, 5 * time.Second

	inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		distance := faultnet.Distance{Inner: srv, RoundTrip: roundTrip}
		var replicas [2]*atomicstore.Store[LotEvent]
		for i := range replicas {
			client := srv.Client(t, eventstore.WithDialer(distance.Dial))
			s, err := atomicstore.New(client, atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents})
			require.NoError(t, err)
			place(t, s, "1", 1)
			replicas[i] = s
		}

		for i := range 8 {
			s := replicas[i%2]
			var opts []atomicstore.Option
			if i >= 4 {
				opts = append(opts, atomicstore.RequestID(fmt.Sprint(i)))
			}

			time.Sleep(idleTime)
			start := time.Now()
			if i == 2 || i == 3 {
				_, err := s.Events(t.Context(), "1")
				require.NoError(t, err)
			}
			result, err := s.StoreIfValid(t.Context(), "1", BidPlaced{1}, accept, opts...)
			require.NoError(t, err)
			require.Len(t, result.Events, i+3)

			readsAllIDs := i == 4 || i == 5 // the first request of a replica that has an ID
			if !readsAllIDs {
				require.EqualValues(t, 2, time.Since(start)/roundTrip, "request %d", i)
			}
		}
	})
}
