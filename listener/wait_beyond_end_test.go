package listener_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// After the restore of a backup, the checkpoint is after new events that the listener has never handled.
func TestWaitForWithACheckpointBeyondTheEnd(t *testing.T) {
	for stream, beyond := range map[string]eventstore.Checkpoint{
		"account-1":           eventstore.After(1),
		"$ce-account":         eventstore.After(1),
		eventstore.AllStreams: eventstore.AfterPosition(eventstore.Position{Commit: 1 << 20, Prepare: 1 << 20}),
	} {
		synctest.Test(t, func(t *testing.T) {
			c := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections()).Client(t)
			cfg := listener.Config{Stream: stream, Store: listener.MemoryStore()}
			require.NoError(t, cfg.Store.Save(t.Context(), stream, beyond))
			appendTo(t, c, "account-1", "a")
			l := stuckAt(t, c, cfg, nil)
			require.ErrorIs(t, waitBriefly(t, l, "account-1", 0), listener.ErrBeyondEnd, "another process")
			stop := start(t, l)
			require.ErrorIs(t, waitBriefly(t, l, "account-1", 0), listener.ErrBeyondEnd, "before Run has failed")
			require.ErrorIs(t, stop(), listener.ErrBeyondEnd)

			l = stuckAt(t, c, cfg, nil)
			result := waiting(t, l, "account-1", 0)
			require.NoError(t, cfg.Store.Save(t.Context(), stream, eventstore.Start))
			stop = start(t, l)
			require.NoError(t, errors.Join(<-result, stop()), "the checkpoint was corrected")

			require.NoError(t, waitBriefly(t, stuckAt(t, c, listener.Config{Stream: stream, From: beyond}, nil), "account-1", 0))
		})
	}
}

// The end of the log is after the last event that a read returns.
func TestWaitForWithACheckpointAtTheEndOfTheLog(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		page, err := c.ReadPage(t.Context(), eventstore.AllStreams, eventstore.Start, 100)
		require.NoError(t, err)
		cfg := listener.Config{Name: "l", Stream: eventstore.AllStreams, Store: listener.MemoryStore()}
		require.NoError(t, cfg.Store.Save(t.Context(), "l", page.Next))
		require.NoError(t, waitBriefly(t, stuckAt(t, c, cfg, nil), "s", 0))
	})
}

// For the client, this is the same as a follower that is always behind the checkpoint.
func TestWaitForACheckpointThatStaysAhead(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		cfg := listener.Config{Stream: "s", Store: listener.MemoryStore()}
		write(t, c, 0, 1)
		require.NoError(t, cfg.Store.Save(t.Context(), "s", eventstore.After(1)))
		result := waiting(t, stuckAt(t, c, cfg, nil), "s", 0)
		require.NoError(t, cfg.Store.Save(t.Context(), "s", eventstore.After(2)))
		write(t, c, 1, 1)
		time.Sleep(time.Second)
		require.Len(t, result, 1)
		require.NoError(t, <-result)
	})
}
