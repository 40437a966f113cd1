package listener_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// txKinds makes both kinds of listener with transactions. The handler gets each event.
var txKinds = map[string]func(*eventstore.Client, listener.Config, listener.TxStore[*txData], listener.TxHandler[*txData]) (*listener.Listener, error){
	"NewTx": listener.NewTx[*txData],
	"NewTxBatch": func(c *eventstore.Client, cfg listener.Config, s listener.TxStore[*txData], h listener.TxHandler[*txData]) (*listener.Listener, error) {
		return listener.NewTxBatch(c, cfg, s, func(ctx context.Context, tx *txData, batch []eventstore.ResolvedEvent) error {
			defer slices.Reverse(batch) // which must not move the checkpoint
			for _, e := range batch {
				if err := h(ctx, tx, e); err != nil {
					return err
				}
			}
			return nil
		})
	},
}

// txRun is a test's listener of the stream s, with its store.
type txRun struct {
	client *eventstore.Client
	store  *memoryTxStore
	// follow runs a listener for ten minutes.
	follow func(cfg listener.Config, h listener.TxHandler[*txData]) listener.Status
}

func eachTxKind(t *testing.T, test func(t *testing.T, r txRun)) {
	t.Helper()
	for name, kind := range txKinds {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				s := newTxStore()
				test(t, txRun{c, s, func(cfg listener.Config, h listener.TxHandler[*txData]) listener.Status {
					cfg.Name, cfg.Stream, cfg.Backoff = "l", "s", constant
					l, err := kind(c, cfg, s, h)
					require.NoError(t, err)
					stop := start(t, l)
					time.Sleep(10 * time.Minute)
					status := l.Status()
					require.NoError(t, stop())
					return status
				}})
			})
		})
	}
}

// taking returns record as a handler that takes d for each event.
func taking(d time.Duration) listener.TxHandler[*txData] {
	return func(ctx context.Context, tx *txData, e eventstore.ResolvedEvent) error {
		time.Sleep(d)
		return record(ctx, tx, e)
	}
}

func TestTransactionsGrowUntilTheyTakeLongEnough(t *testing.T) {
	eachTxKind(t, func(t *testing.T, r txRun) {
		write(t, r.client, 0, 20_000)
		r.follow(listener.Config{PageSize: 500}, taking(100*time.Microsecond))
		r.store.want(t, 0, 20_000)
		require.LessOrEqual(t, r.store.committed[0], 100)
		largest := slices.Max(r.store.committed)
		require.GreaterOrEqual(t, largest, 2500, "250 ms, which is five pages")
		require.LessOrEqual(t, largest, 5000)
	})
}

func TestATransactionOfLargeEventsIsBoundedByBytes(t *testing.T) {
	eachTxKind(t, func(t *testing.T, r txRun) {
		for range 40 {
			_, err := r.client.AppendOne(t.Context(), "s", eventstore.Any, eventstore.EventData{Type: "large", Data: make([]byte, 1<<19)})
			require.NoError(t, err)
		}
		r.follow(listener.Config{}, taking(time.Millisecond))
		r.store.want(t, 0, 40)
		require.Equal(t, 16, slices.Max(r.store.committed))
	})
}

func TestASlowHandlerCommitsEachEvent(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		s := newTxStore()
		stop := start(t, newTx(t, c, s, taking(time.Second)))
		time.Sleep(time.Minute)
		require.NoError(t, stop())
		require.Equal(t, []int{1, 1, 1}, s.committed)
	})
}

func TestTransactionsShrinkUntilTheyFitIntoTheLease(t *testing.T) {
	eachTxKind(t, func(t *testing.T, r txRun) {
		write(t, r.client, 0, 400)
		r.follow(listener.Config{}, taking(time.Second))
		r.store.want(t, 0, 400)
		require.LessOrEqual(t, slices.Max(r.store.committed[5:]), 5, "a third of the lease")
	})
}

// Each commit takes longer than a transaction should. Smaller ones would only be slower.
func TestADistantDatabaseGetsNoSmallTransactions(t *testing.T) {
	eachTxKind(t, func(t *testing.T, r txRun) {
		write(t, r.client, 0, 500)
		r.store.before = func() error {
			time.Sleep(time.Second)
			return nil
		}
		r.follow(listener.Config{}, record)
		require.Equal(t, []int{100, 100, 100}, r.store.committed[1:4])
	})
}

// The listener cannot tell that the event after the live one is filtered out without taking it.
func TestALiveEventDoesNotWaitForOthers(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		s := newTxStore()
		stop := start(t, newTx(t, c, s, taking(100*time.Millisecond), func(cfg *listener.Config) {
			cfg.Pick = func(e eventstore.ResolvedEvent) bool { return e.Event.Number < 2 }
		}))
		startedAt := time.Now()
		write(t, c, 0, 1)
		synctest.Wait()
		write(t, c, 1, 2)
		time.Sleep(time.Second / 2)
		require.NoError(t, stop())
		require.Len(t, s.times, 2)
		require.Equal(t, startedAt, s.times[0])
		require.WithinDuration(t, startedAt.Add(100*time.Millisecond), s.times[1], time.Millisecond)
	})
}

func TestAPanicOfPickAmongOtherEventsLosesNone(t *testing.T) {
	for _, broken := range []int64{5, 150} { // in the first batch, and in one that is read ahead
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 300)
			s := newTxStore()
			l := newTx(t, c, s, taking(time.Millisecond), func(cfg *listener.Config) {
				cfg.Pick = func(e eventstore.ResolvedEvent) bool { return 1/(e.Event.Number-broken) < 2 }
			})
			require.ErrorAs(t, l.Run(t.Context()), new(*listener.PanicError))
			s.want(t, 0, int(broken))
		})
	}
}

// An event is given up only if it fails alone.
func TestATransactionThatIsTooLargeBlamesNoEvent(t *testing.T) {
	for name, tooLarge := range map[string]error{"as a failure": errors.New("out of locks"), "as an outage": listener.ErrStoreUnavailable} {
		t.Run(name, func(t *testing.T) {
			eachTxKind(t, func(t *testing.T, r txRun) {
				write(t, r.client, 0, 300)
				status := r.follow(listener.Config{OnFailure: listener.RetryThenSkip(1)}, func(ctx context.Context, tx *txData, e eventstore.ResolvedEvent) error {
					if len(tx.applied)-len(r.store.data.applied) == 7 {
						return tooLarge
					}
					return record(ctx, tx, e)
				})
				r.store.want(t, 0, 300)
				require.Zero(t, status.GivenUp)
			})
		})
	}
}

// As with a queued statement or a deferred constraint, nothing says which event is at fault.
func TestOneBadEventAmongThousandsIsFoundQuickly(t *testing.T) {
	eachTxKind(t, func(t *testing.T, r txRun) {
		write(t, r.client, 0, 5000)
		const bad = 4321
		transactions, hasBad := 0, false
		r.store.before = func() error {
			transactions++
			defer func() { hasBad = false }()
			if hasBad {
				return listener.ErrCommitRefused
			}
			return nil
		}
		status := r.follow(listener.Config{OnFailure: listener.RetryThenSkip(2)}, func(ctx context.Context, tx *txData, e eventstore.ResolvedEvent) error {
			hasBad = hasBad || e.Event.Number == bad
			return record(ctx, tx, e)
		})
		require.EqualValues(t, 1, status.GivenUp)
		require.Len(t, r.store.data.applied, 4999)
		require.NotContains(t, r.store.data.applied, int64(bad))
		require.Less(t, transactions, 100)
	})
}

// The store does not recognize the outage in the handler's error.
func TestNoEventIsBlamedWhileAnEmptyTransactionFails(t *testing.T) {
	eachTxKind(t, func(t *testing.T, r txRun) {
		write(t, r.client, 0, 10)
		works := time.Now().Add(time.Minute)
		outage := func() error {
			if time.Now().Before(works) {
				return fmt.Errorf("%w: an unknown error", listener.ErrCommitRefused)
			}
			return nil
		}
		r.store.before = outage
		status := r.follow(listener.Config{OnFailure: listener.RetryThenSkip(1)}, func(ctx context.Context, tx *txData, e eventstore.ResolvedEvent) error {
			return errors.Join(outage(), record(ctx, tx, e))
		})
		r.store.want(t, 0, 10)
		require.Zero(t, status.GivenUp)
	})
}

func TestAfterCommitRunsOncePerCommittedEvent(t *testing.T) {
	eachTxKind(t, func(t *testing.T, r txRun) {
		write(t, r.client, 0, 30)
		var commits, replies int
		r.store.before = func() error { return failsIf(&commits, 3) }
		r.store.after = func() error { return failsIf(&replies, 4) }
		var called []int64
		r.follow(listener.Config{OnFailure: listener.RetryThenSkip(2)}, func(ctx context.Context, tx *txData, e eventstore.ResolvedEvent) error {
			number := e.Event.Number
			listener.AfterCommit(ctx, func() { panic("broken") })
			listener.AfterCommit(ctx, func() {
				if slices.Contains(r.store.data.applied, number) {
					called = append(called, number)
				} else {
					t.Errorf("called for event %d, which is not committed", number)
				}
			})
			if number == 20 {
				return errors.New("bad")
			}
			return record(ctx, tx, e)
		})
		require.Len(t, r.store.data.applied, 29)
		require.Equal(t, r.store.data.applied, called)
	})
}

// failsIf counts a call, and returns an error for the nth.
func failsIf(calls *int, n int) error {
	*calls++
	if *calls == n {
		return errConnectionReset
	}
	return nil
}

func TestAfterCommitWithoutATransactionCallsAtOnce(t *testing.T) {
	isCalled := false
	listener.AfterCommit(t.Context(), func() { isCalled = true })
	require.True(t, isCalled)
}

// hookPanics panics in each call of a client once it is armed.
type hookPanics struct{ isArmed atomic.Bool }

func (h *hookPanics) OnCallStart(eventstore.CallStartInfo) {
	if h.isArmed.Load() {
		panic("broken hook")
	}
}

func TestAPanicWhileReadingAheadReachesTheCallerOfRun(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 300)
		hook := new(hookPanics)
		l := newTx(t, srv.Client(t, eventstore.WithHooks(hook)), newTxStore(), func(context.Context, *txData, eventstore.ResolvedEvent) error {
			hook.isArmed.Store(true)
			time.Sleep(time.Millisecond)
			return nil
		}, func(cfg *listener.Config) { cfg.PageSize = 10 })
		srv.Intercept(func(*eventstoretest.Frame) eventstoretest.Fault { return eventstoretest.Delay(time.Millisecond) })
		require.PanicsWithValue(t, "broken hook", func() { _ = l.Run(t.Context()) })
	})
}

func TestARareDeadlockDoesNotEndBatching(t *testing.T) {
	for _, liveEvents := range []int{1, 300} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			s := newTxStore()
			var deadlocks atomic.Bool
			s.before = func() error {
				time.Sleep(5 * time.Millisecond)
				if !deadlocks.Load() {
					return nil
				}
				deadlocks.Store(false)
				time.Sleep(time.Second)
				return deadlock{}
			}
			keepRunning(t, newTx(t, c, s, record))
			for i := range liveEvents + 1 {
				deadlocks.Store(i == liveEvents)
				write(t, c, i, 1)
				time.Sleep(time.Second)
			}
			time.Sleep(time.Minute)

			deadlocks.Store(true)
			write(t, c, liveEvents+1, 1000)
			time.Sleep(time.Minute)
			s.want(t, 0, liveEvents+1001)
			s.locked(t, func() { require.Less(t, len(s.committed)-liveEvents, 20) })
		})
	}
}
