package listener_test

import (
	"context"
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

// A problem in Status ends with its cause, also if this instance never repeats the work that has failed.

func requireHealthyAfter(t *testing.T, d time.Duration, l *listener.Listener) {
	t.Helper()
	time.Sleep(d)
	require.Empty(t, l.Status().Problem)
	require.Equal(t, listener.StateFollowing, l.Status().State)
}

func awaitProblem(t *testing.T, l *listener.Listener, problem string) {
	t.Helper()
	require.Eventually(t, func() bool { return l.Status().Problem == problem }, 10*time.Minute, time.Second, problem)
}

func newRunning(t *testing.T, c *eventstore.Client, cfg listener.Config, h listener.Handler) *listener.Listener {
	t.Helper()
	l, err := listener.New(c, cfg, h)
	require.NoError(t, err)
	keepRunning(t, l)
	time.Sleep(5 * time.Second)
	return l
}

// The database is down just when the checkpoint passes the events of others.
func TestTheSaveProblemOfATransactionEndsWithTheOutage(t *testing.T) {
	for name, tt := range map[string]struct {
		partitions int
		next       string // the stream of the next event
		limit      time.Duration
	}{
		"the next event":    {0, "order-1", time.Second},
		"the next pass":     {0, "user-1", 35 * time.Second},
		"an idle partition": {3, "user-1", 35 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				db := newTxStore()
				cfg := listener.Config{Name: "l", Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Partitions: tt.partitions}
				l, err := listener.NewTx(c, cfg, db, record)
				require.NoError(t, err)
				keepRunning(t, l)
				time.Sleep(5 * time.Second)
				writeTypes(t, c, "user-1", "renamed")
				db.locked(t, func() { db.before = func() error { return listener.ErrStoreUnavailable } })
				awaitProblem(t, l, "the checkpoint cannot be saved")
				db.locked(t, func() { db.before = nil })
				writeTypes(t, c, tt.next, "paid")
				requireHealthyAfter(t, tt.limit, l)
			})
		})
	}
}

func TestAProblemThatAnotherInstanceHasClearedDoesNotReturnWithTheLease(t *testing.T) {
	for problem, eventAfter := range map[string]time.Duration{"the checkpoint cannot be saved": 0, "the stream has no events": time.Minute} {
		t.Run(problem, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections()).Client(t)
				db := eventstoretest.Run(t, eventstoretest.InMemory())
				direct, err := eventstore.Connect(t.Context(), db.DirectURL(), eventstore.WithDialer(db.Dial))
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, direct.Close()) })
				instance := func(toStore *eventstore.Client) *listener.Listener {
					return newRunning(t, c, listener.Config{Name: "l", Stream: "$ce-order", Store: listener.StreamStore(toStore, "checkpoint-")}, succeed)
				}
				l, other := instance(db.Client(t, eventstore.WithFailFast())), instance(direct)
				// The outage begins between two renewals. A renewal that failed at once would hide the problem of the empty stream.
				time.Sleep(time.Second)
				written := time.AfterFunc(eventAfter+time.Millisecond, func() { writeTypes(t, c, "order-1", "paid") })
				defer written.Stop()
				db.Refuse()
				db.Cut()
				awaitProblem(t, l, problem)
				time.Sleep(2 * time.Minute)
				db.Accept()
				awaitProblem(t, l, "the listener waits for the lease")
				require.EqualValues(t, 1, other.Status().Handled)
				other.Stop()
				requireHealthyAfter(t, 10*time.Second, l)
			})
		})
	}
}

func TestTheHandlersProblemEndsWithItsEvent(t *testing.T) {
	for name, cfg := range map[string]listener.Config{
		"plain": {Stream: "s"}, "Parallel": {Stream: "s", Parallel: 4}, "Partitions": {Stream: "s", Partitions: 2},
	} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			t.Log(name)
			write(t, c, 0, 1)
			l := newRunning(t, c, cfg, panicking)
			awaitProblem(t, l, "the handler fails")
			_, err := l.Pause(t.Context())
			require.NoError(t, err)
			require.NoError(t, c.TruncateBefore(t.Context(), "s", 1))
			time.Sleep(2 * time.Minute) // partitions keep the pages that they share for a minute
			require.NoError(t, l.Resume(t.Context()))
			requireHealthyAfter(t, time.Minute, l)
		})
	}
}

func TestTheStoreProblemOfAPatchEndsWithIt(t *testing.T) {
	for _, partitions := range []int{0, 2} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 1)
			l := newRunning(t, c, listener.Config{Stream: "s", Partitions: partitions}, succeed)
			time.Sleep(time.Minute)
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			_, err := l.RunPatch(ctx, listener.PatchConfig{}, func(context.Context, eventstore.ResolvedEvent) error { return listener.ErrStoreUnavailable })
			require.ErrorIs(t, err, context.DeadlineExceeded)
			requireHealthyAfter(t, time.Minute, l)
		})
	}
}

func TestTheLeaseProblemOfAPatchEndsWithIt(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		l := newRunning(t, c, listener.Config{Stream: "s", Partitions: 2, Store: listener.StreamStore(c, "checkpoint-")}, succeed)
		time.Sleep(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		_, err := l.RunPatch(ctx, listener.PatchConfig{}, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
			srv.Refuse()
			srv.Cut()
			<-ctx.Done()
			return ctx.Err()
		})
		srv.Accept()
		require.Error(t, err)
		requireHealthyAfter(t, 3*time.Minute, l)
	})
}

func TestAStandbySurvivesAFailedSubscriptionAtItsTakeover(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		cfg := listener.Config{Stream: "s", Store: listener.StreamStore(c, "checkpoint-")}
		var got seen
		active := newRunning(t, c, cfg, succeed)
		standby := newRunning(t, srv.Client(t, eventstore.WithMaxAttempts(2)), cfg, got.handle)
		var rejections atomic.Int32
		recovers := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command != messages.SubscribeToStream {
				return eventstoretest.Pass
			}
			rejections.Add(1)
			return eventstoretest.TooBusy()
		})
		active.Stop()
		time.Sleep(10 * time.Second)
		require.GreaterOrEqual(t, rejections.Load(), int32(2))
		recovers()
		write(t, c, 0, 1)
		requireHealthyAfter(t, time.Minute, standby)
		got.want(t, 0, 1)
	})
}

func TestAFollowersLagIsNoReasonToRebuild(t *testing.T) {
	withCutOffFollower(t, func(t *testing.T, onLeader, onFollower *eventstore.Client) {
		cfg := listener.Config{Name: "l", Stream: "s", Store: listener.MemoryStore(), OnFailure: listener.RetryThenHold(1)}
		write(t, onLeader, 0, 1)
		newRunning(t, onLeader, cfg, panicking)
		monitor, err := listener.New(onFollower, cfg, succeed)
		require.NoError(t, err)
		check := func(ctx context.Context) error { return monitor.Check(ctx, time.Hour) }
		for _, call := range []func(context.Context) error{check, monitor.CatchUp} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := call(ctx)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.NotErrorIs(t, err, eventstore.ErrHistoryChanged)
			require.NotContains(t, err.Error(), "rebuild")
		}
		require.NoError(t, check(t.Context()))
	})
}
