package listener_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

func TestAPatchGetsALeaseOfTheLongestTTL(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		cfg := listener.Config{Stream: "s", Store: listener.StreamStore(c, "checkpoint-"), LeaseTTL: math.MaxInt64}
		l, err := listener.New(c, cfg, succeed)
		require.NoError(t, err)

		var got seen
		_, err = l.RunPatch(t.Context(), listener.PatchConfig{Until: eventstore.End}, got.handle)
		require.NoError(t, err)
		got.want(t, 0, 3)
	})
}

func TestIdlePartitionsWithTheLongestTTLSaveNothing(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		store := listener.StreamStore(c, "checkpoint-")
		newRunning(t, c, listener.Config{Stream: "s", Store: store, LeaseTTL: math.MaxInt64, Partitions: 2}, succeed)
		before, err := store.Load(t.Context(), "s/instance-0")
		require.NoError(t, err)

		time.Sleep(time.Minute)
		member, err := store.Load(t.Context(), "s/instance-0")
		require.NoError(t, err)
		require.Equal(t, before, member)
	})
}
