package persistent_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
)

// A node that shuts down refuses acks and nacks with NotHandled, under the correlation id of the subscription.
func TestAWorkerJoinsAgainAfterARefusedAnswer(t *testing.T) {
	for _, rejection := range []eventstoretest.Fault{eventstoretest.NotReady(), eventstoretest.TooBusy()} {
		for _, answer := range []messages.Command{messages.PersistentSubscriptionAckEvents, messages.PersistentSubscriptionNakEvents} {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // less than the timeout of the message
				defer cancel()
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				c := srv.Client(t)
				require.NoError(t, persistent.Create(ctx, c, "jobs", "g", persistent.DefaultSettings()))
				_, err := c.AppendOne(ctx, "jobs", eventstore.Any, eventstore.JSONEvent("job", 1))
				require.NoError(t, err)
				var refused atomic.Bool
				srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == answer && !refused.Swap(true) {
						return rejection
					}
					return eventstoretest.Pass
				})
				worker, err := persistent.Join(ctx, c, persistent.Config{Stream: "jobs", Group: "g"})
				require.NoError(t, err)
				first, err := worker.Recv(ctx)
				require.NoError(t, err)
				id := first.Event.ID
				if answer == messages.PersistentSubscriptionAckEvents {
					require.NoError(t, first.Ack(ctx))
				} else {
					require.NoError(t, first.Nack(ctx, persistent.ActionPark, "invalid"))
				}

				again, err := worker.Recv(ctx)
				require.NoError(t, err)
				require.Equal(t, id, again.Event.ID)
				require.EqualValues(t, 1, worker.Stats().Rejoins)
				require.NoError(t, again.Ack(ctx))
				require.NoError(t, worker.Close())
			})
		}
	}
}
