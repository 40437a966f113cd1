package listener_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

func TestAConcurrentChangeOfMetadataDoesNotHideTheCheckpoint(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		store := listener.StreamStore(srv.Client(t), "checkpoint-")
		require.NoError(t, store.Save(t.Context(), "l", eventstore.At(5)))
		_, err := c.SetMetadata(t.Context(), "checkpoint-l", eventstore.Any, eventstore.StreamMetadata{MaxAge: time.Minute})
		require.NoError(t, err)
		time.Sleep(2 * time.Minute)

		var hasChanged atomic.Bool
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents && !hasChanged.Swap(true) {
				_, err := c.SetMetadata(t.Context(), "checkpoint-l", eventstore.Any, eventstore.StreamMetadata{MaxAge: time.Minute, MaxCount: 7})
				assert.NoError(t, err)
			}
			return eventstoretest.Pass
		})
		at, err := store.Load(t.Context(), "l")
		require.NoError(t, err)
		require.Equal(t, eventstore.At(5), at)

		m, err := c.Metadata(t.Context(), "checkpoint-l")
		require.NoError(t, err)
		require.EqualValues(t, 7, m.MaxCount, "the other change is kept")
	})
}
