package listener_test

import (
	"context"
	"errors"
	"slices"
	"strings"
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

// releases makes instances of one listener of the stream "s", whose handlers fail for some events.
type releases struct {
	t      *testing.T
	client *eventstore.Client
	store  *memoryTxStore
	cfg    listener.Config
}

func (r *releases) failingFor(numbers ...int64) *listener.Listener {
	return r.failingOn(r.store, numbers...)
}

// failingOn is failingFor with a store that wraps r.store.
func (r *releases) failingOn(store listener.TxStore[*txData], numbers ...int64) *listener.Listener {
	l, err := listener.NewTx(r.client, r.cfg, store, func(ctx context.Context, tx *txData, e eventstore.ResolvedEvent) error {
		if slices.Contains(numbers, e.Event.Number) {
			return errors.New("poison")
		}
		return record(ctx, tx, e)
	})
	require.NoError(r.t, err)
	return l
}

func (r *releases) run(l *listener.Listener) {
	stop := start(r.t, l)
	time.Sleep(10 * time.Second)
	require.NoError(r.t, stop())
}

func (r *releases) applied() (numbers []int64) {
	r.store.locked(r.t, func() { numbers = r.store.data.applied })
	return numbers
}

func (r *releases) replay(l *listener.Listener) int {
	handled, err := l.ReplayFailed(r.t.Context())
	require.NoError(r.t, err)
	return handled
}

func forgetApplied(_ context.Context, tx *txData) error {
	tx.applied = nil
	return nil
}

func eachSkippingSource(t *testing.T, test func(t *testing.T, r *releases)) {
	t.Helper()
	for _, cfg := range []listener.Config{
		{Name: "l", Stream: "s", OnFailure: listener.RetryThenSkip(1)},
		{Name: "l", Stream: eventstore.AllStreams, Where: eventstore.EventTypePrefix("numbered"), OnFailure: listener.RetryThenPark(1, "skipped-l")},
	} {
		t.Run(cfg.Stream, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 4)
				test(t, &releases{t, c, newTxStore(), cfg})
			})
		})
	}
}

// A failure record is obsolete once the listener starts before its event.
func TestARebuildInvalidatesFailures(t *testing.T) {
	eachSkippingSource(t, func(t *testing.T, r *releases) {
		r.run(r.failingFor(1, 2))
		halfFixed := r.failingFor(2)
		require.NoError(t, listener.Reset(t.Context(), halfFixed, forgetApplied))
		require.Zero(t, r.replay(r.failingFor()), "the listener is still going to get them")

		r.run(halfFixed)
		require.Len(t, failures(t, r.client, "skipped-l"), 1)
		require.NoError(t, waitBriefly(t, r.failingFor(), "s", 1))
		require.ErrorIs(t, waitBriefly(t, r.failingFor(), "s", 2), listener.ErrGivenUp)
		require.Equal(t, 1, r.replay(r.failingFor()))
		require.Equal(t, []int64{0, 1, 3, 2}, r.applied())
		require.Empty(t, failures(t, r.client, "skipped-l"))
		require.NoError(t, waitBriefly(t, r.failingFor(), "s", 2))
	})
}

func TestARecordWithoutItsCheckpointIsObsolete(t *testing.T) {
	eachSkippingSource(t, func(t *testing.T, r *releases) {
		r.store.before = func() error {
			if len(failures(t, r.client, "skipped-l")) == 2 {
				return errors.New("the process is killed")
			}
			return nil
		}
		r.run(r.failingFor(0, 2))
		r.store.before = nil
		fixed := r.failingFor()
		r.run(fixed)
		require.Equal(t, 1, r.replay(fixed))
		require.Equal(t, []int64{1, 2, 3, 0}, r.applied())
	})
}

// interruptedStore calls a function before each transaction.
type interruptedStore struct {
	*memoryTxStore
	before func()
}

func (s interruptedStore) InTx(ctx context.Context, name string, do func(*txData, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	s.before()
	return s.memoryTxStore.InTx(ctx, name, do)
}

// Without leases, a second process can start between the record of a failure and its checkpoint.
func TestAProcessThatStartsDuringASkipLosesNoRecord(t *testing.T) {
	eachSkippingSource(t, func(t *testing.T, r *releases) {
		var hasStarted atomic.Bool
		store := interruptedStore{r.store, func() {
			if len(failures(t, r.client, "skipped-l")) > 0 && !hasStarted.Swap(true) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				second, err := listener.NewTx(r.client, r.cfg, r.store, func(context.Context, *txData, eventstore.ResolvedEvent) error {
					cancel()
					return ctx.Err()
				})
				require.NoError(t, err)
				require.NoError(t, second.Run(ctx))
			}
		}}
		r.run(r.failingOn(store, 0, 1, 2, 3))
		require.True(t, hasStarted.Load())
		require.Equal(t, 4, r.replay(r.failingFor()))
	})
}

// As above, but the second process handles the event. The first one must not record it again.
func TestAnEventThatAnotherProcessHandlesDuringASkipIsNotReplayed(t *testing.T) {
	eachSkippingSource(t, func(t *testing.T, r *releases) {
		var hasStarted atomic.Bool
		store := interruptedStore{r.store, func() {
			if len(failures(t, r.client, "skipped-l")) > 0 && !hasStarted.Swap(true) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				require.NoError(t, r.failingFor().Run(ctx))
			}
		}}
		r.run(r.failingOn(store, 0, 1, 2, 3))
		require.True(t, hasStarted.Load())
		require.Zero(t, r.replay(r.failingFor()))
		require.Equal(t, []int64{0, 1, 2, 3}, r.applied())
	})
}

// The replay ends between the new record of an event that fails again, and the checkpoint that passes the old one.
func TestAnEventWithTwoRecordsIsReplayedOnce(t *testing.T) {
	eachSkippingSource(t, func(t *testing.T, r *releases) {
		r.run(r.failingFor(1, 2))
		r.store.before = func() error {
			if len(failures(t, r.client, "skipped-l")) == 3 {
				return errors.New("the process is killed")
			}
			return nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := r.failingFor(1).ReplayFailed(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		r.store.before = nil

		require.Equal(t, 2, r.replay(r.failingFor()))
		require.ElementsMatch(t, []int64{0, 1, 2, 3}, r.applied())
		require.Empty(t, failures(t, r.client, "skipped-l"))
	})
}

// unsureStore calls a function after each commit, and returns its error in place of the reply.
type unsureStore struct {
	*memoryTxStore
	after func() error
}

func (s unsureStore) InTx(ctx context.Context, name string, do func(*txData, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	if err := s.memoryTxStore.InTx(ctx, name, do); err != nil {
		return err
	}
	return s.after()
}

// The reply to the commit of a skip is lost, and another instance replays the event before this one tries again.
func TestARepeatedSkipAddsNoRecord(t *testing.T) {
	eachSkippingSource(t, func(t *testing.T, r *releases) {
		var hasReplayed atomic.Bool
		store := unsureStore{r.store, func() error {
			if len(failures(t, r.client, "skipped-l")) == 0 || hasReplayed.Swap(true) {
				return nil
			}
			require.Equal(t, 1, r.replay(r.failingFor()))
			return errors.New("the connection is lost")
		}}
		r.run(r.failingOn(store, 1))
		require.True(t, hasReplayed.Load())
		require.Zero(t, r.replay(r.failingFor()))
		require.Equal(t, []int64{0, 1, 2, 3}, r.applied())
	})
}

func TestARebuildLeavesTheRecordsOfOtherListeners(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		cfg := listener.Config{Name: "a", Stream: "s", OnFailure: listener.RetryThenPark(1, "parked")}
		a, b := &releases{t, c, newTxStore(), cfg}, &releases{t, c, newTxStore(), cfg}
		b.cfg.Name = "b"
		b.run(b.failingFor(0))
		for range 5 {
			a.store = newTxStore()
			a.run(a.failingFor(0))
		}
		list := failures(t, c, "parked")
		require.Len(t, list, 2)
		require.Equal(t, []string{"b", "a"}, []string{list[0].Listener, list[1].Listener})
		m, err := c.Metadata(t.Context(), "parked")
		require.NoError(t, err)
		require.JSONEq(t, `[{"listener":"a","before":5,"after":"start"}]`, string(m.Custom["voidFailures"]), "the list does not grow")

		require.Equal(t, 1, a.replay(a.failingFor()))
		require.Equal(t, 1, b.replay(b.failingFor()))
		require.Empty(t, failures(t, c, "parked"))
	})
}

func TestAReplayOutOfOrderIsLogged(t *testing.T) {
	for failing, isLogged := range map[int64]bool{0: true, 1: false} {
		bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
			write(t, c, 0, 2)
			r := &releases{t, c, newTxStore(), listener.Config{Name: "l", Stream: "s", OnFailure: listener.RetryThenSkip(1)}}
			r.run(r.failingFor(failing))
			require.Equal(t, 1, r.replay(r.failingFor()))
			require.Equal(t, isLogged, strings.Contains(log.String(), "replayed an event out of order"))
		})
	}
}

func TestARunningInstanceNoticesAReset(t *testing.T) {
	for name, policy := range map[string]listener.Policy{
		"hold": listener.RetryThenHold(1), "skip": listener.RetryThenSkip(1), "forever": listener.RetryForever,
	} {
		for _, wait := range []time.Duration{0, 1200 * time.Millisecond} {
			t.Run(name+"/"+wait.String(), func(t *testing.T) {
				bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
					write(t, c, 0, 3)
					r := &releases{t, c, newTxStore(), listener.Config{Name: "l", Stream: "s", OnFailure: policy}}
					failing := []int64{1}
					running := r.failingFor(failing...)
					keepRunning(t, running)
					time.Sleep(40 * time.Second)
					caller := running
					if wait > 0 {
						caller = r.failingFor() // as in another process
					}
					require.NoError(t, listener.Reset(t.Context(), caller, func(ctx context.Context, tx *txData) error {
						failing[0] = -1
						return forgetApplied(ctx, tx)
					}))
					time.Sleep(wait)
					synctest.Wait()
					r.store.want(t, 0, 3)
					require.Nil(t, running.Status().Held)
					require.Empty(t, failures(t, c, "skipped-l"))
				})
			})
		}
	}
}

func TestRepeatedResetsAreNotDelayed(t *testing.T) {
	eachSkippingSource(t, func(t *testing.T, r *releases) {
		keepRunning(t, r.failingFor())
		for range 10 {
			require.NoError(t, listener.Reset(t.Context(), r.failingFor(), forgetApplied))
			time.Sleep(2100 * time.Millisecond)
			require.Len(t, r.applied(), 4)
		}
	})
}

func TestAResetIsReportedIfNoInstanceRuns(t *testing.T) {
	eachSkippingSource(t, func(t *testing.T, r *releases) {
		r.cfg.Report = true
		r.run(r.failingFor())
		require.NoError(t, listener.Reset(t.Context(), r.failingFor(), forgetApplied))
		report, err := r.client.LastEvent(t.Context(), "listener_report-l")
		require.NoError(t, err)
		require.Contains(t, string(report.Event.Data), `{"at":"start",`)
	})
}

func TestAStandbyThatNeverSawItsStoreIsBehind(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		r := releases{t, c, newTxStore(), listener.Config{Name: "l", Stream: "s"}}
		time.Sleep(time.Minute)
		r.store.locked(t, func() { require.GreaterOrEqual(t, r.failingFor().Status().Behind, time.Minute) })
	})
}

func TestAResetThatFailsChangesNothing(t *testing.T) {
	eachSkippingSource(t, func(t *testing.T, r *releases) {
		l := r.failingFor(1)
		r.run(l)
		refused := errors.New("refused")
		require.ErrorIs(t, listener.Reset(t.Context(), l, func(ctx context.Context, tx *txData) error {
			return errors.Join(forgetApplied(ctx, tx), refused)
		}), refused)
		require.ErrorIs(t, listener.Reset(t.Context(), l, func(context.Context, string) error { return nil }), eventstore.ErrArgument)
		require.ErrorIs(t, listener.Reset[*txData](t.Context(), l, nil), eventstore.ErrArgument)
		r.run(l)
		require.Equal(t, []int64{0, 2, 3}, r.applied())
		require.Len(t, failures(t, r.client, "skipped-l"), 1)
	})
}

func TestAResetGoesBackToFrom(t *testing.T) {
	for from, want := range map[eventstore.Checkpoint][]int64{eventstore.At(1): {1, 2, 3, 4}, eventstore.End: {4}} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 2)
			r := &releases{t, c, newTxStore(), listener.Config{Name: "l", Stream: "s", From: from}}
			l := r.failingFor()
			keepRunning(t, l)
			write(t, c, 2, 2)
			time.Sleep(time.Second)
			require.NoError(t, listener.Reset(t.Context(), l, forgetApplied))
			write(t, c, 4, 1)
			time.Sleep(100 * time.Millisecond)
			require.Equal(t, want, r.applied())
		})
	}
}
