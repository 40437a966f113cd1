package listener_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// The rebuild runs under RetryForever, which knows no failure records.
func TestResetInvalidatesFailureRecordsItself(t *testing.T) {
	park := listener.RetryThenPark(1, "parked")
	for name, policy := range map[string]struct{ skips, resets listener.Policy }{
		"of an earlier policy":  {listener.RetryThenSkip(1), listener.RetryForever},
		"of the present policy": {park, park},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 1)
				store, failure := newTxStore(), errors.New("a bug")
				release := func(policy listener.Policy) *listener.Listener {
					cfg := listener.Config{Name: "l", Stream: "s", OnFailure: policy}
					l, err := listener.NewTx(c, cfg, store, func(context.Context, *txData, eventstore.ResolvedEvent) error { return failure })
					require.NoError(t, err)
					return l
				}
				require.NoError(t, runFor(t, release(policy.skips), time.Second))

				failure = nil
				require.NoError(t, listener.Reset(t.Context(), release(policy.resets), func(context.Context, *txData) error { return nil }))
				require.NoError(t, runFor(t, release(listener.RetryForever), time.Second))

				replayed, err := release(policy.skips).ReplayFailed(t.Context())
				require.NoError(t, err)
				require.Zero(t, replayed)
			})
		})
	}
}
