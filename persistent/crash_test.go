package persistent_test

import (
	"context"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/persistent"
)

var extraRetries = regexp.MustCompile(`msg="a message has more retries than MaxRetries" event=(\d+)@orders`)

// crashAt runs a worker that dies at an event. It returns the numbers of the events of which the worker has warned.
func (w *world) crashAt(deadly int64, window int) (named []string) {
	w.t.Helper()
	alive, crash := context.WithCancel(w.t.Context())
	defer crash()
	c := w.far(0, whileAlive(alive))
	logged := len(w.log.String())
	sub, err := persistent.Join(w.t.Context(), c, persistent.Config{Stream: stream, Group: group, Window: window})
	require.NoError(w.t, err)
	for m, err := range sub.Messages(w.t.Context()) {
		require.NoError(w.t, err)
		time.Sleep(time.Millisecond)
		if m.Event.Number == deadly {
			break
		}
		require.NoError(w.t, m.Ack(w.t.Context()))
	}
	crash()
	time.Sleep(time.Second)
	_ = sub.Close() // its acks are lost
	require.NoError(w.t, c.Close())
	for _, match := range extraRetries.FindAllStringSubmatch(w.log.String()[logged:], -1) {
		named = append(named, match[1])
	}
	return named
}

// This is the recipe of the manual.
func TestAMessageThatKeepsKillingItsWorkerIsNamed(t *testing.T) {
	inWorlds(t, overGRPC, func(t *testing.T, w *world) {
		const deadly, maxRetries = 2, 3
		w.fill(10, 0)
		require.NoError(t, persistent.Create(t.Context(), w.client, stream, group, settingsWith(func(s *persistent.Settings) { s.MaxRetries = maxRetries })))
		for range 1 + maxRetries {
			require.Empty(t, w.crashAt(deadly, 0))
		}
		require.Subset(t, w.crashAt(deadly, 0), []string{"0", "1", "2"})
		require.Empty(t, w.parkedReasons(stream))

		require.Equal(t, []string{"0", "1", "2"}, w.crashAt(deadly, 1))
		require.Equal(t, []string{"2"}, w.crashAt(deadly, 1))

		sub := w.join(persistent.Config{Stream: stream, Group: group})
		w.runFor(sub, time.Minute, 1, func(m *persistent.Message) error {
			if m.Event.Number == deadly {
				return &persistent.NackError{Action: persistent.ActionPark, Reason: "crashes the worker"}
			}
			return nil
		})
		require.EqualValues(t, 7, sub.Stats().Acked, "the good messages of the same window")
		require.Equal(t, []string{parkedByWorker + "crashes the worker"}, w.parkedReasons(stream))
	})
}
