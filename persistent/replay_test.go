package persistent_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/persistent"
)

func TestUpdateWarnsWhileReplayedMessagesWait(t *testing.T) {
	inWorlds(t, overGRPC, func(t *testing.T, w *world) {
		warnings := func() int {
			require.NoError(t, persistent.Update(t.Context(), w.client, stream, group, persistent.DefaultSettings()))
			return strings.Count(w.log.String(), "an update loses replayed messages")
		}
		cfg := persistent.Config{Stream: stream, Group: group}
		w.fill(20, 0)
		w.runFor(w.createAndJoin(cfg), time.Minute, 1, func(*persistent.Message) error { return &persistent.NackError{Action: persistent.ActionPark} })
		require.Zero(t, warnings())

		a := w.server.Admin(t)
		require.NoError(t, a.ReplayParked(t.Context(), stream, group))
		replayed := time.Now()
		time.Sleep(time.Hour)
		g, err := a.Group(t.Context(), stream, group)
		require.NoError(t, err)
		require.WithinDuration(t, replayed, g.OldestWaiting, time.Second)
		require.Equal(t, 1, warnings())
		require.Empty(t, w.drain(w.join(cfg)), "the server has lost them")

		w.fill(20, 0)
		require.Len(t, w.drain(w.join(cfg)), 20)
		w.add(stream)
		sub := w.join(cfg)
		take(t, sub, 40)
		require.Equal(t, 1, warnings(), "the checkpoint has moved long after the replay")
		_ = sub.Close() // the update has dropped it

		require.NoError(t, persistent.Delete(t.Context(), w.client, stream, group))
		sub = w.createAndJoin(cfg)
		require.NoError(t, take(t, sub, 0)[0].Nack(t.Context(), persistent.ActionPark, ""))
		time.Sleep(time.Second)
		require.NoError(t, a.DiscardParkedUpTo(t.Context(), stream, group, 1000))
		require.Equal(t, 1, warnings(), "neither a delete nor a discard is a replay")
		_ = sub.Close()
	})
}
