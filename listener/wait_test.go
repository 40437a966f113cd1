package listener_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

// waiting calls WaitFor on another goroutine, and lets some time pass.
func waiting(t *testing.T, l *listener.Listener, stream string, number int64) chan error {
	t.Helper()
	result := make(chan error, 1)
	go func() { result <- l.WaitFor(t.Context(), stream, number) }()
	time.Sleep(2 * time.Second)
	return result
}

// waitBriefly gives WaitFor less time than a checkpoint needs to pass events that are not picked.
func waitBriefly(t *testing.T, l *listener.Listener, stream string, number int64) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	return l.WaitFor(ctx, stream, number)
}

// stuckAt returns a listener whose handler does not return for the type "stuck" until open is closed.
func stuckAt(t *testing.T, c *eventstore.Client, cfg listener.Config, open chan struct{}) *listener.Listener {
	t.Helper()
	l, err := listener.New(c, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
		if e.Event != nil && e.Event.Type == "stuck" {
			select {
			case <-open:
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	})
	require.NoError(t, err)
	return l
}

func linkTo(t *testing.T, c *eventstore.Client, stream, target string) {
	t.Helper()
	_, err := c.AppendOne(t.Context(), stream, eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte(target)})
	require.NoError(t, err)
}

func TestWaitForReturnsAfterTheHandler(t *testing.T) {
	for name, cfg := range map[string]listener.Config{
		"stream":   {Stream: "account-1"},
		"parallel": {Stream: "account-1", Parallel: 4},
		"category": {Stream: "$ce-account"},
		"all":      {Stream: eventstore.AllStreams},
		"filter":   {Stream: eventstore.AllStreams, Where: eventstore.EventTypePrefix("a", "stuck")},
		"pick":     {Stream: "account-1", Pick: func(e eventstore.ResolvedEvent) bool { return e.Event.Type != "other" }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections()).Client(t)
				cfg.Store = listener.MemoryStore()
				open := make(chan struct{})
				l, elsewhere := stuckAt(t, c, cfg, open), stuckAt(t, c, cfg, nil)
				stop := start(t, l)
				appendTo(t, c, "account-1", "a", "stuck", "other")
				appendTo(t, c, "account-2", slices.Repeat([]string{"a"}, 20)...) // more than the first page of a search
				require.NoError(t, waitBriefly(t, l, "account-1", 0), "later events do not matter")
				here, there := waiting(t, l, "account-1", 2), waiting(t, elsewhere, "account-1", 2)
				require.Empty(t, here)
				require.Empty(t, there)
				close(open)
				synctest.Wait()
				require.Len(t, here, 1, "it returns without a pause")
				time.Sleep(2 * time.Second)
				require.Len(t, there, 1)
				require.NoError(t, errors.Join(<-here, <-there, stop()))
			})
		})
	}
}

func TestWaitForBatchesAndTransactions(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		var handled atomic.Int64
		batches, err := listener.NewBatch(c, listener.Config{Stream: "s"}, func(_ context.Context, batch []eventstore.ResolvedEvent) error {
			time.Sleep(time.Second)
			handled.Add(int64(len(batch)))
			return nil
		})
		require.NoError(t, err)
		store := newTxStore()
		tx := newTx(t, c, store, func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
			time.Sleep(2 * time.Second)
			return record(ctx, p, e)
		})
		write(t, c, 0, 2)
		stopBatches, stopTx := start(t, batches), start(t, tx)
		require.NoError(t, waitBriefly(t, batches, "s", 1))
		require.EqualValues(t, 2, handled.Load())
		require.NoError(t, waitBriefly(t, tx, "s", 1))
		store.want(t, 0, 2)
		require.NoError(t, errors.Join(stopBatches(), stopTx()))
	})
}

func TestWaitForALinkThatIsWrittenLater(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		l := stuckAt(t, c, listener.Config{Stream: "$ce-account"}, nil)
		stop := start(t, l)
		appendTo(t, c, "account-1", "a", "a")
		result := waiting(t, l, "account-1", 1)
		linkTo(t, c, "$ce-account", "0@account-1")
		time.Sleep(time.Second)
		require.Empty(t, result)
		linkTo(t, c, "$ce-account", "1@account-1")
		synctest.Wait()
		require.Len(t, result, 1)
		require.NoError(t, errors.Join(<-result, stop()))
	})
}

func TestWaitForAnInstanceWithoutTheLease(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		cfg := listener.Config{Name: "l", Store: listener.StreamStore(c, "checkpoint-")}
		accounts(&cfg)
		open := make(chan struct{})
		stopFirst, standby := start(t, stuckAt(t, c, cfg, open)), stuckAt(t, c, cfg, nil)
		stopStandby := start(t, standby)
		appendTo(t, c, "account-1", "stuck")
		require.ErrorContains(t, waitBriefly(t, standby, "account-1", 0), "waits for the lease")
		close(open)
		require.NoError(t, errors.Join(waitBriefly(t, standby, "account-1", 0), stopStandby(), stopFirst()))
	})
}

func TestWaitForAReadModelThatIsRebuilt(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		store := listener.MemoryStore()
		l := stuckAt(t, c, listener.Config{Stream: "s", Store: store}, nil)
		write(t, c, 0, 1)
		stop := start(t, l)
		_, err := l.Pause(t.Context())
		require.NoError(t, errors.Join(err, waitBriefly(t, l, "s", 0)))
		require.NoError(t, store.Save(t.Context(), "s", eventstore.Start))
		require.ErrorIs(t, waitBriefly(t, l, "s", 0), context.DeadlineExceeded)
		require.NoError(t, errors.Join(stop(), l.Resume(t.Context())))
		result := waiting(t, l, "s", 0)
		require.Empty(t, result)
		stop = start(t, l)
		require.NoError(t, errors.Join(<-result, stop()))
	})
}

func TestWaitForAnEventThatFails(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		var isRepaired atomic.Bool
		listen := func(policy listener.Policy) *listener.Listener {
			l, err := listener.New(c, listener.Config{Stream: "s", OnFailure: policy}, func(_ context.Context, e eventstore.ResolvedEvent) error {
				if e.Event.Number == 1 && !isRepaired.Load() {
					return errors.New("broken")
				}
				return nil
			})
			require.NoError(t, err)
			return l
		}
		write(t, c, 0, 3)
		l := listen(listener.RetryThenStop(1))
		require.Error(t, l.Run(t.Context()))
		require.NoError(t, waitBriefly(t, l, "s", 0))
		require.ErrorAs(t, waitBriefly(t, l, "s", 1), new(*listener.HandlerError))

		l = listen(listener.RetryThenSkip(1))
		stop := start(t, l)
		require.NoError(t, waitBriefly(t, l, "s", 0))
		require.ErrorIs(t, waitBriefly(t, l, "s", 2), listener.ErrGivenUp, "the event 1 is a part of this write")
		time.Sleep(time.Second)
		write(t, c, 3, 1)
		require.NoError(t, waitBriefly(t, l, "s", 3))
		isRepaired.Store(true)
		_, err := l.ReplayFailed(t.Context())
		require.NoError(t, errors.Join(err, waitBriefly(t, l, "s", 2), stop()))
	})
}

func TestWaitForEventsThatNeverCome(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "order-1", "a", "a")
		for _, cfg := range []listener.Config{
			{Stream: "s"}, {Stream: "$ce-account"}, {Stream: "$et-b"}, {Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("account-")},
		} {
			require.ErrorIs(t, waitBriefly(t, stuckAt(t, c, cfg, nil), "order-1", 0), listener.ErrNotFollowed)
		}
		l := stuckAt(t, c, listener.Config{Stream: "order-1"}, nil)
		require.NoError(t, waitBriefly(t, l, "order-1", -1))
		require.ErrorIs(t, waitBriefly(t, l, "order-1", -2), eventstore.ErrArgument)
		require.ErrorIs(t, waitBriefly(t, l, "order-1", 2), eventstore.ErrEventNotFound)
		require.NoError(t, c.TruncateBefore(t.Context(), "order-1", 1))
		stop := start(t, l)
		require.ErrorIs(t, waitBriefly(t, l, "order-1", 0), listener.ErrUnconfirmed, "only a later event is handled")
		require.NoError(t, stop())
		_, err := c.Delete(t.Context(), "order-1", eventstore.Any)
		require.NoError(t, err)
		err = waitBriefly(t, stuckAt(t, c, listener.Config{Stream: "order-1"}, nil), "order-1", 1)
		require.ErrorIs(t, err, eventstore.ErrEventNotFound)
		require.ErrorContains(t, err, "it was deleted")

		write(t, c, 0, 1)
		l, err = listener.New(c, listener.Config{Stream: "s", OnFailure: listener.RetryThenStop(1)},
			func(ctx context.Context, _ eventstore.ResolvedEvent) error { return l.WaitFor(ctx, "s", 0) })
		require.NoError(t, err)
		require.ErrorIs(t, l.Run(t.Context()), eventstore.ErrArgument)
	})
}

// For the client, this is the same as a follower that does not have the event yet.
func TestWaitForAnEventThatTheServerGetsLater(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		l := stuckAt(t, c, listener.Config{Stream: eventstore.AllStreams}, nil)
		stop, result := start(t, l), waiting(t, l, "s", 0)
		require.Empty(t, result)
		write(t, c, 0, 1)
		require.NoError(t, errors.Join(<-result, stop()))
	})
}

type countedLoads struct {
	listener.Store
	loads atomic.Int64
}

func (s *countedLoads) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	s.loads.Add(1)
	return s.Store.Load(ctx, name)
}

func TestWaitersShareTheirWork(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		const waiters = 30
		store := &countedLoads{Store: listener.MemoryStore()}
		l := stuckAt(t, c, listener.Config{Stream: eventstore.AllStreams, Store: store}, nil)
		write(t, c, 0, waiters)
		results := make(chan error, waiters)
		for n := range int64(waiters) {
			go func() { results <- l.WaitFor(t.Context(), "s", n) }()
		}
		time.Sleep(time.Second)
		store.loads.Store(0)
		time.Sleep(time.Second)
		require.LessOrEqual(t, store.loads.Load(), int64(11), "a pause has at least 100 ms")
		stop := start(t, l)
		for range waiters {
			require.NoError(t, <-results)
		}
		require.NoError(t, stop())
	})
}

func TestWaitForAnOldEventReadsLittle(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "old", "a")
		time.Sleep(2 * time.Minute)
		write(t, c, 0, 100)
		l := stuckAt(t, c, listener.Config{Stream: eventstore.AllStreams}, nil)
		stop := start(t, l)
		var pages atomic.Int64
		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.ReadAllEventsBackward {
				pages.Add(1)
			}
			return eventstoretest.Pass
		})
		require.NoError(t, errors.Join(waitBriefly(t, l, "old", 0), stop()))
		require.EqualValues(t, 1, pages.Load())
	})
}

func TestWaitForAnEventBeyondTheSearch(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		appendTo(t, c, "old", "stuck")
		time.Sleep(time.Second)
		write(t, c, 0, 5000)
		open := make(chan struct{})
		l := stuckAt(t, c, listener.Config{Stream: eventstore.AllStreams}, open)
		stop, result := start(t, l), waiting(t, l, "old", 0)
		require.Empty(t, result)
		close(open)
		require.NoError(t, errors.Join(<-result, stop()))
	})
}

type panickingStore struct{ listener.Store }

func (panickingStore) Load(context.Context, string) (eventstore.Checkpoint, error) {
	panic("a mistake")
}

func TestWaitForReturnsAPanicOfTheStore(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		l := stuckAt(t, c, listener.Config{Stream: "s", Store: panickingStore{listener.MemoryStore()}}, nil)
		require.ErrorAs(t, waitBriefly(t, l, "s", 0), new(*listener.PanicError))
	})
}

func TestWaitForALinkThatWasSkipped(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		linkTo(t, c, "chosen", "0@s")
		l, err := listener.New(c, listener.Config{Stream: "chosen", OnFailure: listener.RetryThenSkip(1)},
			func(context.Context, eventstore.ResolvedEvent) error { return errors.New("broken") })
		require.NoError(t, err)
		stop := start(t, l)
		require.ErrorIs(t, waitBriefly(t, l, "chosen", 0), listener.ErrGivenUp)
		require.NoError(t, stop())
	})
}
