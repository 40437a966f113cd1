package catchup

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

func TestTheLoopOfASubscriptionEndsWithItsContext(t *testing.T) {
	inWorld(t, server.Dialect2310(), func(t *testing.T, w *world) {
		w.write(t, stream, 20, eventSize)
		sub, err := subscription.Open(t.Context(), w.writer, subscription.Config{Stream: stream})
		require.NoError(t, err)
		defer func() { require.NoError(t, sub.Close()) }()
		errDone := errors.New("done")
		for number := range 3 { // the subscription stays usable
			ctx, cancel := context.WithCancelCause(t.Context())
			for _, err = range sub.Events(ctx) {
				cancel(errDone)
			}
			cancel(nil)
			require.ErrorIs(t, err, context.Canceled)
			require.ErrorIs(t, err, errDone)
			require.Equal(t, fmt.Sprint("after ", number), sub.Checkpoint().String())
		}
	})
}

func TestAPageOutlivesTheDeadlineOfRecv(t *testing.T) {
	inWorld(t, server.Dialect2310(), func(t *testing.T, w *world) {
		w.write(t, stream, 20, eventSize)
		for protocol, target := range w.targets() {
			for _, name := range []string{stream, "$all"} {
				sub, err := subscription.Open(t.Context(), w.far(t, target), subscription.Config{Stream: name})
				require.NoError(t, err)
				for range 20 {
					_, err = sub.Recv(within(t, roundTrip/3))
					if err == nil {
						break
					}
				}
				require.NoError(t, err, "%s over %s", name, protocol)
				require.NoError(t, sub.Close())
			}
		}
	})
}
