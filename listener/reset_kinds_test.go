package listener_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// A reset would delete the rows of events 0 and 1 while the handler has event 2. The running instance would then write
// that row and save its checkpoint, and the read model would lack the first two events for good.
func TestResetRefusesAHandlerWithoutTransactions(t *testing.T) {
	for _, kind := range []string{"plain", "batch"} {
		t.Run(kind, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 3)
				store := newTxStore()
				cfg := listener.Config{Name: "l", Stream: "s", Store: store}
				proceed := make(chan struct{})
				handle := func(ctx context.Context, e eventstore.ResolvedEvent) (err error) {
					if e.Event.Number == 2 {
						<-proceed
					}
					store.locked(t, func() { err = record(ctx, &store.data, e) }) //nolint:contextcheck // the lock uses the context of the test
					return err
				}
				stop := start(t, newOfKind(t, kind, c, cfg, handle))
				synctest.Wait()

				err := listener.Reset(t.Context(), newOfKind(t, kind, c, cfg, handle), forgetApplied)
				close(proceed)
				time.Sleep(time.Minute)
				require.NoError(t, stop())

				store.want(t, 0, 3)
				require.ErrorIs(t, err, eventstore.ErrArgument)
				require.ErrorContains(t, err, "stop all instances")
			})
		})
	}
}
