package listener_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

func TestAFailedReadDoesNotFenceAValidLease(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		store := listener.StreamStore(c, "checkpoint-")
		lease, err := store.(listener.Leaser).Acquire(t.Context(), "l", "first", time.Minute)
		require.NoError(t, err)
		require.NoError(t, store.Save(t.Context(), "l", eventstore.After(3))) // so the lease has to read its record

		answerReads := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.ReadEvent || f.Command == messages.ReadStreamEventsBackward {
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, lease.Renew(ctx), context.DeadlineExceeded)
		answerReads()

		require.NoError(t, lease.Renew(t.Context()))
		at, err := lease.Load(t.Context(), "l")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(3), at)
	})
}
