package listener_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
)

func failingWith(err error) listener.Handler {
	return func(context.Context, eventstore.ResolvedEvent) error { return err }
}

// A fix can be deployed beside an instance that is stuck.
func TestAStuckInstanceLetsAStandbyTry(t *testing.T) {
	for kind := range kinds {
		for name, failure := range map[string]error{"poison": errors.New("poison"), "outage": listener.ErrStoreUnavailable} {
			t.Run(kind+"/"+name, func(t *testing.T) {
				bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
					write(t, c, 0, 3)
					cfg := listener.Config{Name: "l", Stream: "s", Store: newLeasedTxStore()}
					stuck := newOfKind(t, kind, c, cfg, failingWith(failure))
					keepRunning(t, stuck)
					startedAt := time.Now()
					for range 600 { // alone, it keeps naming its problem while it offers the lease
						time.Sleep(time.Second)
						s := stuck.Status()
						require.Equal(t, "0@s", s.Stuck)
						require.Equal(t, startedAt, s.ProblemSince)
					}

					fixed := newOfKind(t, kind, c, cfg, succeed)
					keepRunning(t, fixed)
					ctx, cancel := context.WithTimeout(t.Context(), 70*time.Second)
					defer cancel()
					require.NoError(t, fixed.WaitFor(ctx, "s", 2))
					time.Sleep(5 * time.Second)
					require.Equal(t, listener.StateWaiting, stuck.Status().State)
					require.Empty(t, stuck.Status().Stuck)
				})
			})
		}
	}
}

func TestAFixGoesBeforeAStandbyThatHasFailed(t *testing.T) {
	for delay := range 20 {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 1)
			cfg := listener.Config{Name: "l", Stream: "s", Store: newLeasedTxStore()}
			for range 2 {
				keepRunning(t, newOfKind(t, "tx", c, cfg, failingWith(errors.New("poison"))))
			}
			time.Sleep(3*time.Minute + time.Duration(delay)*137*time.Millisecond)
			fixed := newOfKind(t, "tx", c, cfg, succeed)
			keepRunning(t, fixed)
			ctx, cancel := context.WithTimeout(t.Context(), 70*time.Second)
			defer cancel()
			require.NoError(t, fixed.CatchUp(ctx))
		})
	}
}

func TestAttemptsWithALimitAreNotInterrupted(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		cfg := listener.Config{Name: "l", Stream: "s", Store: newLeasedTxStore(), OnFailure: listener.RetryThenSkip(200), Backoff: constant}
		l := newOfKind(t, "plain", c, cfg, failingWith(errors.New("poison")))
		keepRunning(t, l)
		time.Sleep(201 * time.Second)
		require.EqualValues(t, 1, l.Status().GivenUp)
	})
}

func TestAStuckListenerNamesItsEvent(t *testing.T) {
	for name, problem := range map[string]func(ctx context.Context) error{
		"fails":  func(context.Context) error { return errors.New("poison") },
		"panics": func(context.Context) error { panic("poison") },
		"hangs": func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		},
	} {
		for _, kind := range []string{"plain", "parallel", "tx"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
					writeTypes(t, c, "order-1", "placed")
					writeTypes(t, c, "order-2", "placed", "bad")
					writeTypes(t, c, "order-3", "placed")
					cfg := listener.Config{Name: "l", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}
					l := newOfKind(t, kind, c, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
						if e.Event.Type == "bad" {
							return problem(ctx)
						}
						return nil
					})
					keepRunning(t, l)
					time.Sleep(time.Second)
					if name == "hangs" {
						time.Sleep(2 * time.Minute)
					}
					require.Equal(t, "1@order-2", l.Status().Stuck)
					require.Contains(t, log.String(), "event=1@order-2")
				})
			})
		}
	}
}
