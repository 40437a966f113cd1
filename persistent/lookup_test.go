package persistent_test

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/persistent"
)

// refuseReads answers each request that names a stream with TooBusy, until the result is called.
func (w *world) refuseReads(stream string) (remove func()) {
	return w.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if !f.FromServer && bytes.Contains(f.Body, []byte(stream)) {
			return eventstoretest.TooBusy()
		}
		return eventstoretest.Pass
	})
}

// joinWithRetries creates a group with one event, and returns a worker that knows the group's MaxRetries.
func (w *world) joinWithRetries(maxRetries int) *persistent.Subscription {
	w.t.Helper()
	w.add(stream)
	settings := settingsWith(func(s *persistent.Settings) { s.MaxRetries = maxRetries })
	sub, err := persistent.CreateAndJoin(w.t.Context(), w.client, persistent.Config{Stream: stream, Group: group}, settings)
	require.NoError(w.t, err)
	return sub
}

// failFor runs a handler that always fails, and returns how often it was called.
func (w *world) failFor(sub *persistent.Subscription, d time.Duration) (calls int) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), d)
	defer cancel()
	require.NoError(w.t, sub.Run(ctx, 1, func(context.Context, *persistent.Message) error {
		calls++
		return errors.New("broken")
	}))
	return calls
}

func TestAFailedLookupDoesNotParkAMessageWithoutItsError(t *testing.T) {
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		sub := w.joinWithRetries(2)
		remove := w.refuseReads(groupconfig.Stream)
		require.Equal(t, 3, w.failFor(sub, time.Minute))
		require.NoError(t, sub.Close())

		remove()
		synctest.Wait() // the server parks a message some time after it has received the nack
		require.Equal(t, []string{parkedByWorker + "broken"}, w.parkedReasons(stream))
	})
}

func TestAStoppedLookupDoesNotParkAMessageWithoutItsError(t *testing.T) {
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		sub := w.joinWithRetries(0)
		remove := w.refuseReads(groupconfig.Stream)
		require.Equal(t, 1, w.failFor(sub, time.Second))
		require.NoError(t, sub.Close())

		remove()
		synctest.Wait() // the server parks a message some time after it has received the nack
		require.Equal(t, []string{parkedByWorker + "broken"}, w.parkedReasons(stream))
	})
}

func TestAFailedLookupKeepsNoSettingsFromBeforeAnUpdate(t *testing.T) {
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		sub := w.joinWithRetries(1)
		more := settingsWith(func(s *persistent.Settings) { s.MaxRetries = 5 })
		require.NoError(t, persistent.Update(t.Context(), w.client, stream, group, more))

		w.refuseReads(groupconfig.Stream)
		require.GreaterOrEqual(t, w.failFor(sub, time.Minute), 1+more.MaxRetries)
		require.NoError(t, sub.Close())
	})
}

func TestAStoppedRunDoesNotCountAsAComparisonOfFilters(t *testing.T) {
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		require.NoError(t, persistent.Create(t.Context(), w.client, stream, group, persistent.DefaultSettings()))
		require.NoError(t, join(t, w.client, persistent.Config{Where: eventstore.EventTypePrefix("job")}).Close())
		w.fill(10, 1)
		sub := join(t, w.client, persistent.Config{})
		runFor := func(d time.Duration) {
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			require.NoError(t, sub.Run(ctx, 1, func(context.Context, *persistent.Message) error { return nil }))
		}

		remove := w.refuseReads(both + groupconfig.WhereSuffix)
		runFor(time.Second)
		remove()
		runFor(time.Minute)

		require.Contains(t, w.log.String(), "workers of a group have different filters")
		require.NoError(t, sub.Close())
	})
}
