package persistent_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/persistent"
)

// joinFromAfar joins an existing group with a round trip for which a window of 10 is too small.
func (w *world) joinFromAfar(opts ...eventstore.CallOption) *persistent.Subscription {
	w.t.Helper()
	sub, err := persistent.Join(w.t.Context(), w.far(20*time.Millisecond, nil), persistent.Config{Stream: stream, Group: group, CallOptions: opts})
	require.NoError(w.t, err)
	return sub
}

func (w *world) createWithBacklog(events int) {
	w.t.Helper()
	w.fill(events, 0)
	require.NoError(w.t, persistent.Create(w.t.Context(), w.client, stream, group, persistent.DefaultSettings()))
}

func succeed(*persistent.Message) error {
	time.Sleep(time.Millisecond)
	return nil
}

// Over TCP only an administrator may read the strategy.
func TestAWindowGrowsOnlyIfTheStrategyIsKnown(t *testing.T) {
	inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
		w.createWithBacklog(500)
		sub := w.joinFromAfar(w.as("worker"))
		w.runFor(sub, time.Minute, 2, succeed)
		stats, isKnown := sub.Stats(), private.Session(w.client).GRPC()
		require.EqualValues(t, 500, stats.Acked)
		require.Zero(t, stats.Rejoins)
		require.Equal(t, isKnown, stats.Resizes > 0)
		require.Equal(t, !isKnown, strings.Contains(w.log.String(), "could not read the group's strategy"))
	})
}

func TestAWorkerThatWaitsForTheStrategyDoesNotComplain(t *testing.T) {
	inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
		w.createWithBacklog(100)
		sub, err := persistent.Join(t.Context(), w.far(500*time.Millisecond, nil), persistent.Config{Stream: stream, Group: group})
		require.NoError(t, err)
		w.runFor(sub, time.Minute, 4, func(*persistent.Message) error {
			time.Sleep(60 * time.Millisecond)
			return nil
		})
		require.Positive(t, sub.Stats().Resizes)
		require.Empty(t, w.log.String())
	})
}

func TestAWindowFollowsAnUpdateOfTheStrategy(t *testing.T) {
	for strategy, grows := range map[persistent.Strategy]bool{persistent.StrategyPinned: false, persistent.StrategyDispatchToSingle: true} {
		inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
			w.createWithBacklog(500)
			sub := w.joinFromAfar()
			done := make(chan struct{})
			go func() {
				defer close(done)
				w.runFor(sub, time.Minute, 2, succeed)
			}()
			time.Sleep(10 * time.Second)
			before := sub.Stats().Resizes
			require.NoError(t, persistent.Update(t.Context(), w.client, stream, group, settingsWith(func(s *persistent.Settings) { s.Strategy = strategy })))
			w.fill(500, 0)
			<-done
			require.Positive(t, before)
			require.Equal(t, grows, sub.Stats().Resizes > before)
		})
	}
}

func TestAWindowDoesNotGrowInAnOutageButAfterIt(t *testing.T) {
	inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
		w.createWithBacklog(2000)
		sub, begun := w.joinFromAfar(), time.Now()
		w.runFor(sub, 2*time.Minute, 1, func(m *persistent.Message) error {
			if time.Since(begun) > 30*time.Second {
				return succeed(m)
			}
			time.Sleep(20 * time.Millisecond)
			if m.Event.Number >= 10 {
				t.Errorf("event %d was taken during the outage", m.Event.Number)
			}
			return errRefused
		})
		require.EqualValues(t, 2000, sub.Stats().Acked)
		require.Positive(t, sub.Stats().Resizes)
	})
}

func TestOneBadMessageIsNoOutage(t *testing.T) {
	inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
		w.createWithBacklog(1)
		sub := w.joinFromAfar()
		w.runFor(sub, 3*time.Minute, 64, func(*persistent.Message) error { return errors.New("broken") })
		require.EqualValues(t, 1, sub.Stats().Resizes, "the one that gives each handler a message")
	})
}

func TestAHandlerThatHangsDoesNotKeepTheWindowLarge(t *testing.T) {
	inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
		w.createWithBacklog(2000)
		sub := w.joinFromAfar()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		var hasHung atomic.Bool
		require.NoError(t, sub.Run(ctx, 8, func(ctx context.Context, m *persistent.Message) error {
			if m.Event.Number < 1000 {
				return succeed(m)
			}
			if !hasHung.Swap(true) {
				<-ctx.Done()
			}
			return errRefused
		}))
		require.NoError(t, sub.Close())
		parked := len(w.parkedReasons(stream))
		require.Positive(t, parked, "the other handlers went on")
		require.LessOrEqual(t, parked, 40)
	})
}
