package listener_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
)

func requireFigures(t *testing.T, l *listener.Listener, lag int, behind time.Duration) {
	t.Helper()
	synctest.Wait()
	s := l.Status()
	require.EqualValues(t, lag, s.Lag, "lag")
	require.Equal(t, behind, s.Behind, "behind")
}

// Lag and Behind are 0 when a listener has caught up. The handler fails for an event that is 3 s old, more events are written,
// and then the handler works again.
func TestTheFiguresOfEachKind(t *testing.T) {
	for name, kind := range kinds {
		for _, stream := range []string{"s", eventstore.AllStreams} {
			t.Run(name+" on "+stream, func(t *testing.T) {
				bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
					var fails atomic.Bool
					cfg := listener.Config{Name: "l", Stream: stream, Where: eventstore.StreamPrefix("s"), Backoff: constant, SaveAfter: time.Millisecond}
					l, err := kind(c, cfg, func(context.Context, eventstore.ResolvedEvent) error {
						if fails.Load() {
							return errors.New("no table")
						}
						return nil
					})
					require.NoError(t, err)
					stop := start(t, l)
					requireFigures(t, l, 0, 0)
					write(t, c, 0, 10)
					time.Sleep(2 * time.Second)
					requireFigures(t, l, 0, 0)
					require.InDelta(t, 5, l.Status().Rate, 0.01)
					require.Empty(t, log.String())

					fails.Store(true)
					write(t, c, 10, 1)
					time.Sleep(1500 * time.Millisecond)
					requireFigures(t, l, 1, 1500*time.Millisecond)
					write(t, c, 11, 4)
					requireFigures(t, l, 5, 1500*time.Millisecond)

					fails.Store(false)
					time.Sleep(11 * time.Second)
					requireFigures(t, l, 0, 0)
					require.Zero(t, l.Status().Rate)
					require.NoError(t, stop())
					requireFigures(t, l, -1, 0)
				})
			})
		}
	}
}

// The handler hangs at the first stored event, so that the subscription reads no more pages.
func TestTheFiguresGrowWhileTheListenerIsStuck(t *testing.T) {
	for stream, lag := range map[string]int{"s": 30, eventstore.AllStreams: -1} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 10)
			time.Sleep(time.Second)
			l, err := listener.New(c, listener.Config{Stream: stream, Where: eventstore.StreamPrefix("s"), PageSize: 2},
				func(ctx context.Context, _ eventstore.ResolvedEvent) error { <-ctx.Done(); return ctx.Err() })
			require.NoError(t, err)
			stop := start(t, l)
			write(t, c, 10, 20)
			time.Sleep(6 * time.Second)
			requireFigures(t, l, lag, 7*time.Second)
			require.NoError(t, stop())
		})
	}
}

func TestEventsThatAreNotDeliveredAreNoLag(t *testing.T) {
	for name, prepare := range map[string]func(context.Context, *eventstore.Client, *listener.Config) error{
		"truncated": func(ctx context.Context, c *eventstore.Client, _ *listener.Config) error {
			return c.TruncateBefore(ctx, "s", 10)
		},
		"deleted": func(ctx context.Context, c *eventstore.Client, _ *listener.Config) error {
			_, err := c.Delete(ctx, "s", eventstore.Any)
			return err
		},
		"not picked": func(_ context.Context, _ *eventstore.Client, cfg *listener.Config) error {
			cfg.Pick = func(eventstore.ResolvedEvent) bool { return false }
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 10)
				cfg := listener.Config{Stream: "s"}
				require.NoError(t, prepare(t.Context(), c, &cfg))
				l, err := listener.New(c, cfg, succeed)
				require.NoError(t, err)
				stop := start(t, l)
				time.Sleep(time.Second)
				requireFigures(t, l, 0, 0)
				require.NoError(t, stop())
			})
		})
	}
}

// The last event is older than the loss of the connection. During a pause, the listener can see that no event waits.
func TestAListenerThatHadCaughtUpIsBehindSinceItsInterruption(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		l, err := listener.New(c, listener.Config{Stream: "s"}, succeed)
		require.NoError(t, err)
		stop := start(t, l)
		write(t, c, 0, 1)
		time.Sleep(2 * time.Second)
		_, err = l.Pause(t.Context())
		require.NoError(t, err)
		time.Sleep(time.Second)
		requireFigures(t, l, -1, 0)
		require.NoError(t, l.Resume(t.Context()))
		requireFigures(t, l, 0, 0)

		time.Sleep(2 * time.Second)
		end := srv.Intercept(func(*eventstoretest.Frame) eventstoretest.Fault { return eventstoretest.Cut })
		srv.Cut()
		time.Sleep(time.Second)
		requireFigures(t, l, 0, time.Second)
		end()
		time.Sleep(time.Second)
		requireFigures(t, l, 0, 0)
		require.NoError(t, stop())
	})
}

func TestTheLagIncludesThatOfTheFanout(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f := fanOut(t, c)
		blocker := f.Attach(listener.AttachOptions{Buffer: 1})
		l, err := listener.New(c, listener.Config{Stream: "s", Fanout: f}, succeed)
		require.NoError(t, err)
		stop := start(t, l)
		write(t, c, 0, 10)
		synctest.Wait()
		require.EqualValues(t, 8, l.Status().Lag)
		require.NoError(t, blocker.Close())
		requireFigures(t, l, 0, 0)
		require.NoError(t, stop())
	})
}
