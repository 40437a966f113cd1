package listener_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/errtest"
	"github.com/goeventstore/eventstore/listener"
)

func TestNilPointerAsACauseKeepsAnOutageFromSkippingEvents(t *testing.T) {
	for kind := range kinds {
		for _, cause := range errtest.Harmless() {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 3)
				outageEnd := time.Now().Add(10 * time.Second)
				var got seen
				cfg := listener.Config{Name: "l", Stream: "s", OnFailure: listener.RetryThenSkip(1)}
				l := newOfKind(t, kind, c, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
					if time.Now().Before(outageEnd) {
						return fmt.Errorf("%w: %w", listener.ErrStoreUnavailable, cause)
					}
					return got.handle(ctx, e)
				})
				require.NoError(t, runDuring(t, l, time.Minute))
				require.Zero(t, l.Status().GivenUp, "%s with %T", kind, cause)
				got.want(t, 0, 3)
			})
		}
	}
}

func TestNilPointerAsACauseOnlyFailsItsEvent(t *testing.T) {
	for _, cause := range errtest.NilPointers() {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 3)
			var got seen
			cfg := listener.Config{Name: "l", Stream: "s", OnFailure: listener.RetryThenSkip(1)}
			l := newOfKind(t, "plain", c, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
				if e.Event.Number == 0 {
					return fmt.Errorf("cannot unmarshal the event: %w", cause)
				}
				return got.handle(ctx, e)
			})
			require.NoError(t, runDuring(t, l, time.Second))
			require.EqualValues(t, 1, l.Status().GivenUp, "with %T", cause)
			got.want(t, 1, 2)
		})
	}
}
