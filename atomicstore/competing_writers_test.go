package atomicstore_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
	"github.com/goeventstore/eventstore/messages"
)

func onSlowLeader(t *testing.T, test func(t *testing.T, srv *eventstoretest.Server)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, slowleader.Run(t)) })
}

// The rival comes at each moment of the commit and of the recreation.
func TestARecreatedScopeHasOneWinner(t *testing.T) {
	isFree := func(_ context.Context, bids past) error {
		if len(bids) > 0 {
			return errRejected
		}
		return nil
	}
	for _, allowsTruncated := range []bool{false, true} {
		onSlowLeader(t, func(t *testing.T, srv *eventstoretest.Server) {
			configure := func(c *atomicstore.Config[LotEvent]) { c.AllowTruncated = allowsTruncated }
			client, stores := srv.Client(t), []*atomicstore.Store[LotEvent]{open(t, srv, configure), open(t, srv, configure)}
			for delay := time.Duration(0); delay < 2*slowleader.Recreation; delay += time.Millisecond {
				scope := "größe" + delay.String()
				slowleader.Deleted(t, client, "lot-"+scope)
				var claims sync.WaitGroup
				for _, s := range stores {
					claims.Go(func() {
						_, err := s.StoreIfValid(t.Context(), scope, BidPlaced{1}, isFree)
						if err != nil {
							assert.ErrorIs(t, err, errRejected)
						}
					})
					time.Sleep(delay)
				}
				claims.Wait()
				for _, s := range stores {
					requireBids(t, s, scope, 1)
				}
			}
		})
	}
}

func TestARivalsCommitCostsAboutItsOwnTime(t *testing.T) {
	onSlowLeader(t, func(t *testing.T, srv *eventstoretest.Server) {
		const races = 20
		first, second := open(t, srv), open(t, srv)
		begun := time.Now()
		for range races {
			var both sync.WaitGroup
			both.Go(func() { place(t, first, "1", 1) })
			place(t, second, "1", 2)
			both.Wait()
		}
		require.Less(t, time.Since(begun)/races, 5*slowleader.Commit)
	})
}

func TestRequestsWithAnIDGetPastAnImport(t *testing.T) {
	onSlowLeader(t, func(t *testing.T, srv *eventstoretest.Server) {
		importer, s := open(t, srv), open(t, srv)
		ctx, stop := context.WithTimeout(t.Context(), 10*time.Second) // they need about 2 s, and over 30 s with two reads each
		var importing sync.WaitGroup
		defer importing.Wait()
		defer stop()
		importing.Go(func() {
			for ctx.Err() == nil {
				_, _ = importer.StoreIfValid(ctx, "1", BidPlaced{1}, accept)
			}
		})
		for i := range 30 {
			time.Sleep(20 * time.Millisecond)
			_, err := s.StoreIfValid(ctx, "1", BidPlaced{2}, accept, atomicstore.RequestID(strconv.Itoa(i)))
			require.NoError(t, err)
		}
	})
}

func TestAFailedRequestIsNoTruncationAndNoDeletion(t *testing.T) {
	for _, lost := range []messages.Command{messages.ReadStreamEventsBackward, messages.WriteEvents} {
		inBubble(t, func(t *testing.T, srv *eventstoretest.Server) {
			client := srv.Client(t, eventstore.WithMaxAttempts(1))
			s, err := atomicstore.New(client, atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents})
			require.NoError(t, err)
			slowleader.Deleted(t, client, "lot-1")
			once(srv, lost, eventstoretest.Drop)
			_, err = s.StoreIfValid(t.Context(), "1", BidPlaced{1}, accept)
			require.ErrorIs(t, err, eventstore.ErrTimeout)
			require.False(t, eventstore.MaybeApplied(err))
			place(t, s, "1", 2)
			requireBids(t, s, "1", 2)
		})
	}
}
