package persistent_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/errtest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/persistent"
)

// withOrders runs a test for ten virtual minutes, with a worker whose stream has some events.
func withOrders(t *testing.T, count int, test func(ctx context.Context, t *testing.T, sub *persistent.Subscription, log *locked.Text)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var log locked.Text
		c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		for range count {
			_, err := c.AppendOne(t.Context(), "orders", eventstore.Any, eventstore.JSONEvent("placed", 1))
			require.NoError(t, err)
		}
		sub, err := persistent.CreateAndJoin(t.Context(), c, persistent.Config{Stream: "orders", Group: "g"}, persistent.DefaultSettings())
		require.NoError(t, err)
		defer func() { require.NoError(t, sub.Close()) }()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		test(ctx, t, sub, &log)
	})
}

func TestANilPointerAsAnErrorOnlyFailsItsMessage(t *testing.T) {
	var mistakes []error
	for _, nilPointer := range errtest.NilPointers() {
		mistakes = append(mistakes, nilPointer, fmt.Errorf("cannot unmarshal the refund: %w", nilPointer))
	}
	for _, mistake := range mistakes {
		withOrders(t, 3, func(ctx context.Context, t *testing.T, sub *persistent.Subscription, log *locked.Text) {
			var handled []int64
			require.NoError(t, sub.Run(ctx, 1, func(_ context.Context, m *persistent.Message) error {
				if m.Event.Number == 1 {
					return mistake
				}
				handled = append(handled, m.Event.Number)
				return nil
			}))
			require.Equal(t, []int64{0, 2}, handled)
			require.Contains(t, log.String(), "message parked")
		})
	}
}

func TestABatchThatIsLargerThanTheWindowGetsAdvice(t *testing.T) {
	withOrders(t, 50, func(ctx context.Context, t *testing.T, sub *persistent.Subscription, log *locked.Text) {
		for range 50 {
			_, err := sub.Recv(ctx)
			require.NoError(t, err)
		}
		require.Contains(t, log.String(), "set Config.Window, which is 10, to at least its size")
	})
}
