package listener_test

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/subscription"
)

func TestNewRefusesAFilterThatIsNotValid(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		_, err := listener.New(c, listener.Config{Stream: eventstore.AllStreams, Where: eventstore.StreamRegexp("(")}, new(named).handle)
		require.ErrorIs(t, err, eventstore.ErrArgument)
	})
}

// The listener and its patches read pages of Config.PageSize events.
func TestPageSize(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 100)
		var requests atomic.Int64
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.ReadStreamEventsForward {
				requests.Add(1)
			}
			return eventstoretest.Pass
		})
		var got, patched seen
		l, err := listener.New(c, listener.Config{Stream: "s", PageSize: 10}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		got.want(t, 0, 100)
		require.InDelta(t, 10, requests.Swap(0), 1)
		require.NoError(t, stop())
		_, err = l.RunPatch(t.Context(), listener.PatchConfig{}, patched.handle)
		require.NoError(t, err)
		patched.want(t, 0, 100)
		require.InDelta(t, 10, requests.Load(), 1)

		for _, size := range []int{-1, eventstore.MaxPageSize + 1} {
			_, err = listener.New(c, listener.Config{Stream: "s", PageSize: size}, got.handle)
			require.ErrorIs(t, err, eventstore.ErrArgument)
			require.ErrorContains(t, err, "PageSize must be between 1 and 4096, got")
		}
	})
}

// A listener makes room for 64 events per worker when it starts, so that a typing error would end the process.
func TestParallelHasALimit(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		_, err := listener.New(c, listener.Config{Stream: "s", Parallel: 1 << 40}, new(seen).handle)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, "Parallel must be at most 10000, got 1099511627776")
		l, err := listener.New(c, listener.Config{Stream: "s", Parallel: 10000}, new(seen).handle)
		require.NoError(t, err)
		require.NoError(t, start(t, l)())
	})
}

// The errors of both packages for a checkpoint past the end are the same.
func TestErrBeyondEnd(t *testing.T) {
	err := &listener.BeyondEndError{Checkpoint: eventstore.After(9), End: eventstore.After(5)}
	require.ErrorContains(t, err, "Config.Stream")
	require.ErrorIs(t, err, listener.ErrBeyondEnd)
	require.ErrorIs(t, err, subscription.ErrBeyondEnd)
}
