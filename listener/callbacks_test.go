package listener_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
)

// The database of the handler is away for an hour. The handler says so, and no event is skipped.
func TestAHandlerCanSayThatItsDatabaseIsAway(t *testing.T) {
	for name, kind := range kinds {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 10)
				var got seen
				back := time.Now().Add(time.Hour)
				handle := func(ctx context.Context, e eventstore.ResolvedEvent) error {
					if time.Now().Before(back) {
						return fmt.Errorf("%w: connection refused", listener.ErrStoreUnavailable)
					}
					return got.handle(ctx, e)
				}
				l, err := kind(c, listener.Config{Name: "l", Stream: "s", OnFailure: listener.RetryThenSkip(1)}, handle)
				require.NoError(t, err)
				stop := start(t, l)
				time.Sleep(30 * time.Minute)
				require.ErrorIs(t, l.Status().LastError, listener.ErrStoreUnavailable)
				require.Equal(t, listener.StateRetrying, l.Status().State)
				_, err = l.Pause(t.Context())
				require.NoError(t, err)
				require.NoError(t, l.Resume(t.Context()))
				time.Sleep(time.Hour)
				synctest.Wait()
				got.want(t, 0, 10)
				require.Zero(t, l.Status().GivenUp)
				require.NoError(t, stop())
			})
		})
	}
}

// The database is away when the listener begins, so that OnInit cannot create its table.
func TestOnInitWaitsForItsDatabase(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		var got seen
		back, calls := time.Now().Add(time.Minute), 0
		l, err := listener.New(c, listener.Config{Stream: "s", OnInit: func(context.Context) error {
			if calls++; time.Now().Before(back) {
				return fmt.Errorf("create the table: %w", listener.ErrStoreUnavailable)
			}
			return nil
		}}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		require.Equal(t, "the store cannot be used", l.Status().Problem)
		require.NoError(t, stop())
		stop = start(t, l)
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		require.Greater(t, calls, 1)
		got.want(t, 0, 3)
		require.NoError(t, stop())
	})
}

// A handler has no timeout for a call to another service, which does not reply for ten minutes.
func TestAHandlerThatHangsIsReported(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, _ *eventstore.Client) {
		var log bytes.Buffer
		c := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		write(t, c, 0, 2)
		l, err := listener.New(c, listener.Config{Name: "l", Stream: "s"}, func(_ context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 0 {
				time.Sleep(10 * time.Minute)
			}
			return nil
		})
		require.NoError(t, err)
		stop := start(t, l)
		time.Sleep(5 * time.Minute)
		require.EqualError(t, l.Status().LastError, "no handler call has returned for 1m0s")
		time.Sleep(20 * time.Minute)
		synctest.Wait()
		require.NoError(t, l.Status().LastError)
		require.NoError(t, stop())
		const says = `problem="the handler hangs"`
		require.Equal(t, 5, strings.Count(log.String(), says), "after 1, 2, 4 and 8 minutes, and when it is over")
	})
}

// The listener looks at its handler each minute. A call that has just begun then was taken for one that hangs.
func TestACallThatHasJustBegunDoesNotHang(t *testing.T) {
	bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
		l, err := listener.New(c, listener.Config{Stream: "s"}, sleepy(2*time.Second))
		require.NoError(t, err)
		stop := start(t, l)
		time.Sleep(59 * time.Second)
		write(t, c, 0, 1)
		time.Sleep(3 * time.Second)
		require.NoError(t, stop())
		require.Empty(t, log.String())
	})
}

// A failed assertion calls runtime.Goexit.
func TestACallbackThatEndsItsGoroutineEndsAllListeners(t *testing.T) {
	for kind := range kinds {
		for _, callback := range []string{"handler", "Pick", "OnCaughtUp"} {
			for _, partitions := range []int{0, 2} {
				t.Run(fmt.Sprint(kind, "/", callback, "/", partitions), func(t *testing.T) { testGoexit(t, kind, callback, partitions) })
			}
		}
	}
}

func testGoexit(t *testing.T, kind, callback string, partitions int) {
	exitIn := func(name string) {
		if name == callback {
			runtime.Goexit()
		}
	}
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		cfg := listener.Config{
			Name: "l", Stream: "s", Partitions: partitions,
			OnCaughtUp: func(context.Context) { exitIn("OnCaughtUp") },
			Pick: func(eventstore.ResolvedEvent) bool {
				exitIn("Pick")
				return true
			},
		}
		l := newOfKind(t, kind, c, cfg, func(context.Context, eventstore.ResolvedEvent) error {
			exitIn("handler")
			return nil
		})
		other := newOfKind(t, "plain", c, listener.Config{Stream: "s"}, succeed)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorContains(t, listener.RunAll(ctx, l, other), "called runtime.Goexit")
		require.NoError(t, ctx.Err())
	})
}

func TestOnlyASlowFunctionOfAfterCommitHangs(t *testing.T) {
	for functions, problem := range map[int]string{1: "the handler hangs", 100: ""} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 1)
			l := newOfKind(t, "tx", c, listener.Config{Stream: "s"}, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
				for range functions {
					listener.AfterCommit(ctx, func() { time.Sleep(3 * time.Minute / time.Duration(functions)) })
				}
				return nil
			})
			keepRunning(t, l)
			time.Sleep(2 * time.Minute)
			require.Equal(t, problem, l.Status().Problem)
		})
	}
}
