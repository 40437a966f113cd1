package listener_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/subscription"
)

func bubble(t *testing.T, test func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		test(t, srv, srv.Client(t))
	})
}

func write(t *testing.T, c *eventstore.Client, first, count int) {
	t.Helper()
	events := make([]eventstore.EventData, count)
	for i := range events {
		events[i] = eventstore.EventData{Type: "numbered", Data: fmt.Appendf(nil, "%d", first+i)}
	}
	_, err := c.Append(t.Context(), "s", eventstore.ExpectedVersion(first-1), events)
	require.NoError(t, err)
}

// seen is a handler that records the numbers of events.
type seen struct {
	mu      sync.Mutex
	numbers []int64
}

func (s *seen) handle(_ context.Context, e eventstore.ResolvedEvent) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.numbers = append(s.numbers, e.Event.Number)
	return nil
}

func (s *seen) want(t *testing.T, first, count int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []int64
	for i := range count {
		all = append(all, int64(first+i))
	}
	require.Equal(t, all, s.numbers)
}

// start runs a listener. stop stops it and returns the error of Run.
func start(t *testing.T, l *listener.Listener) (stop func() error) {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- l.Run(t.Context()) }()
	synctest.Wait()
	return func() error {
		l.Stop()
		return <-done
	}
}

// runDuring runs a listener for d, unless it ends earlier.
func runDuring(t *testing.T, l *listener.Listener, d time.Duration) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	return l.Run(ctx)
}

func constant() backoff.BackOff { return backoff.NewConstantBackOff(time.Second) }

func TestRunContinuesAfterTheCheckpoint(t *testing.T) {
	stores := map[string]func(t *testing.T) listener.Store{
		"memory": func(*testing.T) listener.Store { return listener.MemoryStore() },
		"file":   func(t *testing.T) listener.Store { t.Helper(); return listener.FileStore(t.TempDir()) },
	}
	for name, store := range stores {
		t.Run(name, func(t *testing.T) {
			store := store(t)
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 10)
				for run := range 3 {
					var got seen
					l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: store}, got.handle)
					require.NoError(t, err)
					stop := start(t, l)
					write(t, c, 10*run+10, 10)
					synctest.Wait()
					require.NoError(t, stop())
					if run == 0 {
						got.want(t, 0, 20)
					} else {
						got.want(t, 10*run+10, 10)
					}
					at, err := store.Load(t.Context(), "l")
					require.NoError(t, err)
					require.Equal(t, eventstore.After(int64(10*run+19)), at)
					require.Equal(t, at, l.Status().Checkpoint)
					require.Equal(t, listener.StateStopped, l.Status().State)
				}
			})
		})
	}
}

func TestOnCaughtUpIsCalled(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 10)
		var got seen
		caughtUp, notices := 0, []subscription.Kind(nil)
		l, err := listener.New(c, listener.Config{
			Stream:     "s",
			OnCaughtUp: func(context.Context) { caughtUp++; got.want(t, 0, 10) },
			OnNotice:   func(n subscription.Notice) { notices = append(notices, n.Kind) },
		}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		require.Equal(t, 1, caughtUp)
		srv.Cut()
		time.Sleep(time.Second)
		synctest.Wait()
		require.Equal(t, 2, caughtUp, "again after a lost connection")
		require.NoError(t, stop())
		require.Equal(t, []subscription.Kind{subscription.NoticeCaughtUp, subscription.NoticeFellBehind, subscription.NoticeResubscribed, subscription.NoticeCaughtUp}, notices)
	})
}

// counting is a store that records what was saved, and fails if fail is set.
type counting struct {
	listener.Store

	mu    sync.Mutex // guards the fields below
	saved []eventstore.Checkpoint
	times []time.Time
	fail  error
}

func (s *counting) failWith(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fail = err
}

func (s *counting) savedCheckpoints() []eventstore.Checkpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.saved)
}

func (s *counting) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fail != nil {
		return s.fail
	}
	s.saved, s.times = append(s.saved, at), append(s.times, time.Now())
	return s.Store.Save(ctx, name, at)
}

func TestCheckpointsAreSavedByCountAndByTime(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		store := &counting{Store: listener.MemoryStore()}
		var got seen
		l, err := listener.New(c, listener.Config{Stream: "s", Store: store, SaveEvery: 10, SaveAfter: 3 * time.Second}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		write(t, c, 0, 25)
		synctest.Wait()
		require.Equal(t, []eventstore.Checkpoint{eventstore.After(9), eventstore.After(19)}, store.savedCheckpoints())
		started := time.Now()
		time.Sleep(10 * time.Second)
		synctest.Wait()
		require.Equal(t, eventstore.After(24), store.savedCheckpoints()[2])
		require.Equal(t, 3*time.Second, store.times[2].Sub(started))
		require.Len(t, store.savedCheckpoints(), 3, "without new events nothing is saved")
		require.NoError(t, stop())
		require.Len(t, store.savedCheckpoints(), 3)
	})
}

func TestFailedSaveIsRetriedAndReported(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		full := errors.New("disk full")
		store := &counting{Store: listener.MemoryStore()}
		store.failWith(full)
		var got seen
		l, err := listener.New(c, listener.Config{Stream: "s", Store: store, SaveEvery: 10}, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		write(t, c, 0, 10)
		synctest.Wait()
		require.ErrorIs(t, l.Status().LastError, full)
		got.want(t, 0, 10)
		store.failWith(nil)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		require.Equal(t, []eventstore.Checkpoint{eventstore.After(9)}, store.savedCheckpoints())
		store.failWith(full)
		write(t, c, 10, 1)
		synctest.Wait()
		err = stop()
		require.ErrorIs(t, err, full)
		require.ErrorContains(t, err, `listener "s": save the checkpoint after 10`)
	})
}

func TestAFailingHandlerIsCalledAgain(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		broken := errors.New("broken")
		var got seen
		fails := 3
		var at []time.Duration
		started := time.Now()
		l, err := listener.New(c, listener.Config{Stream: "s", Backoff: constant}, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 1 && fails > 0 {
				at = append(at, time.Since(started))
				if fails--; fails == 1 {
					panic(broken)
				}
				return broken
			}
			return got.handle(ctx, e)
		})
		require.NoError(t, err)
		stop := start(t, l)
		status := l.Status()
		require.Equal(t, listener.StateRetrying, status.State)
		require.ErrorIs(t, status.LastError, broken)
		require.Equal(t, eventstore.After(0), status.Checkpoint, "the checkpoint is not after an unfinished event")
		time.Sleep(10 * time.Second)
		synctest.Wait()
		got.want(t, 0, 3)
		require.Equal(t, []time.Duration{0, time.Second, 2 * time.Second}, at)
		status = l.Status()
		require.Equal(t, listener.StateFollowing, status.State)
		require.EqualValues(t, 3, status.Failures)
		require.EqualValues(t, 3, status.Handled)
		require.NoError(t, status.LastError)
		require.NoError(t, stop())
	})
}

func TestRetryThenStop(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 5)
		store := listener.MemoryStore()
		cfg := listener.Config{Name: "l", Stream: "s", Store: store, Backoff: constant, OnFailure: listener.RetryThenStop(3)}
		l, err := listener.New(c, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 2 {
				panic("always fails")
			}
			return nil
		})
		require.NoError(t, err)
		started := time.Now()
		err = l.Run(t.Context())
		require.Equal(t, 2*time.Second, time.Since(started))
		var failed *listener.HandlerError
		require.ErrorAs(t, err, &failed)
		require.Equal(t, 3, failed.Attempts)
		require.EqualValues(t, 2, failed.Number)
		var panicked *listener.PanicError
		require.ErrorAs(t, err, &panicked)
		require.Equal(t, "always fails", panicked.Value)
		require.Contains(t, string(panicked.Stack), "TestRetryThenStop")
		require.EqualError(t, err, `listener "l": handle event 2@s (3 attempts): the handler panicked: always fails`)

		var got seen
		l, err = listener.New(c, cfg, got.handle)
		require.NoError(t, err)
		stop := start(t, l)
		got.want(t, 2, 3)
		require.NoError(t, stop())
	})
}

func TestStopFromInsideTheHandlerCountsItsEvent(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 5)
		store := listener.MemoryStore()
		var l *listener.Listener
		l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: store}, func(_ context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 2 {
				l.Stop()
			}
			return nil
		})
		require.NoError(t, err)
		require.NoError(t, l.Run(t.Context()))
		at, err := store.Load(t.Context(), "l")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(2), at)
	})
}

// The context ends while the handler is running. If the handler returns an error, the next run handles the event
// again. If it returns nil, the event is handled.
func TestTheEndOfTheContextLosesNothing(t *testing.T) {
	for name, finishes := range map[string]bool{"interrupted": false, "finished": true} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 5)
				store := listener.MemoryStore()
				l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: store}, func(ctx context.Context, e eventstore.ResolvedEvent) error {
					if e.Event.Number == 2 {
						<-ctx.Done()
						if !finishes {
							return ctx.Err()
						}
					}
					return nil
				})
				require.NoError(t, err)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				require.NoError(t, l.Run(ctx))
				at, err := store.Load(t.Context(), "l")
				require.NoError(t, err)
				if finishes {
					require.Equal(t, eventstore.After(2), at)
				} else {
					require.Equal(t, eventstore.After(1), at)
				}
			})
		})
	}
}

// With From: End, the next run begins where the first one began, even if that one has received no event.
func TestFromEndIsSavedAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 5)
		store := listener.MemoryStore()
		var got seen
		cfg := listener.Config{Name: "l", Stream: "s", Store: store, From: eventstore.End}
		l, err := listener.New(c, cfg, got.handle)
		require.NoError(t, err)
		require.NoError(t, start(t, l)())
		write(t, c, 5, 2)
		l, err = listener.New(c, cfg, got.handle)
		require.NoError(t, err)
		require.NoError(t, start(t, l)())
		got.want(t, 5, 2)
	})
}

// The connection is lost many times. The handler gets every event once and in order.
func TestLostConnectionsDoNotLoseOrRepeatEvents(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 100)
		var got seen
		l, err := listener.New(c, listener.Config{Stream: "s"}, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Number%30 == 29 {
				srv.Cut()
			}
			return got.handle(ctx, e)
		})
		require.NoError(t, err)
		stop := start(t, l)
		for i := range 10 {
			write(t, c, 100+10*i, 10)
			srv.Cut()
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		got.want(t, 0, 200)
		require.NoError(t, stop())
	})
}

func TestTheEndOfTheStreamEndsTheRun(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 5)
		var got seen
		store := listener.MemoryStore()
		l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: store}, got.handle)
		require.NoError(t, err)
		done := make(chan error, 1)
		go func() { done <- l.Run(t.Context()) }()
		synctest.Wait()
		_, err = c.HardDelete(t.Context(), "s", eventstore.Any)
		require.NoError(t, err)
		require.ErrorIs(t, <-done, eventstore.ErrStreamDeleted)
		at, err := store.Load(t.Context(), "l")
		require.NoError(t, err)
		require.Equal(t, eventstore.After(4), at)
		require.ErrorIs(t, l.Status().LastError, eventstore.ErrStreamDeleted)

		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.SubscribeToStream {
				return eventstoretest.Answer(messages.SubscriptionDropped, []byte{0x08, 0x01})
			}
			return eventstoretest.Pass
		})
		require.ErrorIs(t, l.Run(t.Context()), eventstore.ErrAccessDenied)
	})
}

func TestOneRunAtATime(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		var got seen
		l, err := listener.New(c, listener.Config{Stream: "s"}, got.handle)
		require.NoError(t, err)
		l.Stop() // does nothing
		stop := start(t, l)
		require.ErrorContains(t, l.Run(t.Context()), "already running")
		require.NoError(t, stop())
		require.NoError(t, start(t, l)(), "Run can be called again")
	})
}

func TestBadConfigurationsAreRefused(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		var got seen
		for says, cfg := range map[string]listener.Config{
			"Stream is empty": {},
			"SaveEvery":       {Stream: "s", SaveEvery: -1},
			"SaveAfter":       {Stream: "s", SaveAfter: -1},
		} {
			_, err := listener.New(c, cfg, got.handle)
			require.ErrorIs(t, err, eventstore.ErrArgument)
			require.ErrorContains(t, err, says)
		}
		_, err := listener.New(nil, listener.Config{Stream: "s"}, got.handle)
		require.ErrorContains(t, err, "the client is nil")
		_, err = listener.New(c, listener.Config{Stream: "s"}, nil)
		require.ErrorContains(t, err, "the handler is nil")
	})
}

// The handler takes 5 ms, so that the 450 stored events take 2.25 s.
func TestAListenerThatCatchesUpSavesByTime(t *testing.T) {
	for name, tt := range map[string]struct {
		kind  string
		cfg   listener.Config
		saves int
	}{
		"default":          {"plain", listener.Config{}, 2},
		"parallel":         {"parallel", listener.Config{}, 2},
		"batch":            {"batch", listener.Config{}, 2},
		"a long SaveAfter": {"plain", listener.Config{SaveAfter: time.Hour}, 2},
		"SaveEvery":        {"plain", listener.Config{SaveEvery: 100}, 4},
		"batch, SaveEvery": {"batch", listener.Config{SaveEvery: 100}, 4},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				write(t, c, 0, 450)
				store := &counting{Store: listener.MemoryStore()}
				tt.cfg.Stream, tt.cfg.Store = "s", store
				l, err := kinds[tt.kind](c, tt.cfg, sleepy(5*time.Millisecond+time.Nanosecond))
				require.NoError(t, err)
				stop := start(t, l)
				time.Sleep(2200 * time.Millisecond)
				store.mu.Lock()
				saves := len(store.saved)
				store.mu.Unlock()
				require.Equal(t, tt.saves, saves)
				require.NoError(t, stop())
			})
		})
	}
}
