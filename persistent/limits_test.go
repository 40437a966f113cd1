package persistent_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/persistent"
)

func TestTheLongestMessageTimeoutDoesNotEndADelayAtOnce(t *testing.T) {
	for _, timeout := range []time.Duration{math.MaxInt64, math.MaxInt64 / 8} {
		runScript(t, func(p *scripted.Peer) {
			deliver(p, confirmJoin(t, p), 0, 0)
			replyToPings(p)
		}, func(t *testing.T, c *eventstore.Client) {
			g := join(t, c, persistent.Config{MessageTimeout: timeout})
			m := take(t, g, 0)[0]
			time.Sleep(time.Second)
			require.NoError(t, m.RetryAfter(t.Context(), timeout-1, "later"))

			time.Sleep(time.Hour)
			require.Zero(t, g.Stats().Nacked)
			closeTwice(t, g)
		})
	}
}

func TestTheLargestWindowShrinksForASlowWorker(t *testing.T) {
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		w.fill(10, 1)
		cfg := persistent.Config{Stream: stream, Group: group, Window: math.MaxInt32}
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, cfg, persistent.DefaultSettings())
		require.NoError(t, err)

		for range 3 {
			m, err := sub.Recv(t.Context())
			require.NoError(t, err)
			time.Sleep(5 * time.Second)
			require.NoError(t, m.Ack(t.Context()))
		}

		require.EqualValues(t, 1, sub.Stats().Resizes)
		require.NoError(t, sub.Close())
	})
}
