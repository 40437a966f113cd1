package client_test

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
)

func TestAnUnfinishedUndeleteGetsAdviceThatWorks(t *testing.T) {
	for _, command := range []messages.Command{messages.WriteEvents, messages.WriteEventsCompleted} {
		for _, lost := range []int64{1, 2} {
			synctest.Test(t, func(t *testing.T) {
				ctx, srv := t.Context(), eventstoretest.Run(t, eventstoretest.InMemory())
				client := srv.Client(t)
				_, err := client.Append(ctx, "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)
				_, err = client.Delete(ctx, "s", eventstore.Any)
				require.NoError(t, err)
				var frames atomic.Int64
				srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
					if f.Command == command && frames.Add(1) == lost {
						return eventstoretest.Drop
					}
					return eventstoretest.Pass
				})
				short, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				err = client.Undelete(short, "s")
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.True(t, eventstore.MaybeApplied(err))
				require.Regexp(t, "call Undelete again.*SetMetadata", err.Error())

				client = srv.Client(t)
				require.NoError(t, client.Undelete(ctx, "s"))
				m, err := client.Metadata(ctx, "s")
				require.NoError(t, err)
				m.TruncateBefore = 0
				_, err = client.SetMetadata(ctx, "s", m.Version, m)
				require.NoError(t, err)
				_, err = client.ReadEvent(ctx, "s", eventstore.Start)
				require.NoError(t, err)
			})
		}
	}
}
