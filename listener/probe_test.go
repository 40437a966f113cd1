package listener_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/listener"
)

func bubbleWithLinks(t *testing.T, test func(*testing.T, *eventstoretest.Server, *eventstore.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections())
		test(t, srv, srv.Client(t))
	})
}

func catchingUp(t *testing.T, l *listener.Listener) chan error {
	t.Helper()
	result := make(chan error, 1)
	go func() { result <- catchUpWithin(t, l, time.Minute) }()
	synctest.Wait()
	return result
}

// The links of both events are written after the call, and the handler hangs at the second.
func TestCatchUpDoesNotWaitForLaterEvents(t *testing.T) {
	for name, cfg := range sources {
		t.Run(name, func(t *testing.T) {
			bubbleWithLinks(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
				release := srv.HoldProjections()
				appendTo(t, c, "account-1", "a")
				l := stuckAt(t, c, cfg, nil)
				result := catchingUp(t, l)
				appendTo(t, c, "account-1", "stuck")
				release()
				time.Sleep(time.Second)
				require.Empty(t, result)
				stop := start(t, l)
				require.NoError(t, <-result)
				require.ErrorContains(t, catchUpWithin(t, l, time.Second), "1@account-1")
				require.NoError(t, stop())
			})
		})
	}
}

func TestCatchUpWaitsForAHeldEventOnlyIfItWasStoredBefore(t *testing.T) {
	bubbleWithLinks(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		release := srv.HoldProjections()
		cfg := listener.Config{Stream: "$ce-account", OnFailure: listener.RetryThenHold(1)}
		l, err := listener.New(c, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Type == "poison" {
				return errors.New("no such column")
			}
			return nil
		})
		require.NoError(t, err)
		stop := start(t, l)
		appendTo(t, c, "account-1", "a")
		early := catchingUp(t, l)
		appendTo(t, c, "account-2", "poison")
		late := catchingUp(t, l)
		release()
		require.ErrorIs(t, <-late, listener.ErrHeld)
		require.NoError(t, <-early)
		require.NoError(t, stop())
	})
}

func TestErrHeldMeansThatNothingElseIsMissing(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		l, err := listener.New(c, listener.Config{Stream: "s", OnFailure: listener.RetryThenHold(1)}, panicking)
		require.NoError(t, err)
		stop := start(t, l)
		write(t, c, 0, 1)
		time.Sleep(10 * time.Second)
		require.NoError(t, stop())
		write(t, c, 1, 1)
		time.Sleep(time.Second)
		require.ErrorIs(t, l.Check(t.Context(), 5*time.Second), listener.ErrHeld)
		for _, err := range []error{l.Check(t.Context(), 0), catchUpWithin(t, l, time.Second)} {
			require.ErrorContains(t, err, "1@s")
			require.NotErrorIs(t, err, listener.ErrHeld)
		}
	})
}

func TestTheActiveInstanceSeesAResetAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		store := newTxStore()
		active, other := newTx(t, c, store, record), newTx(t, c, store, record)
		stop := start(t, active)
		write(t, c, 0, 3)
		require.NoError(t, catchUpWithin(t, active, time.Second))
		require.NoError(t, listener.Reset(t.Context(), other, func(_ context.Context, tx *txData) error {
			tx.applied = nil
			return nil
		}))
		require.NoError(t, catchUpWithin(t, active, 5*time.Second))
		store.want(t, 0, 3)
		require.NoError(t, stop())
	})
}

// Each checkpoint is an event for the listener that has stored it.
func TestCatchUpOnAllWithAStreamStore(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		cfg := listener.Config{Name: "l", Stream: eventstore.AllStreams, Store: listener.StreamStore(c, "checkpoint-"), Report: true}
		active, observer := stuckAt(t, c, cfg, nil), stuckAt(t, c, cfg, nil)
		write(t, c, 0, 3)
		require.Error(t, catchUpWithin(t, observer, time.Second))
		stop := start(t, active)
		time.Sleep(time.Minute)
		require.NoError(t, catchUpWithin(t, observer, 5*time.Second))
		require.NoError(t, stop())
		time.Sleep(time.Minute)
		require.NoError(t, observer.Check(t.Context(), time.Second))
	})
}

func TestNothingToCatchUpWith(t *testing.T) {
	bubbleWithLinks(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		for _, stream := range []string{"account-1", "deleted", "truncated", "emptied-1"} {
			appendTo(t, c, stream, "a")
		}
		synctest.Wait()
		_, err := c.Delete(t.Context(), "deleted", eventstore.Any)
		require.NoError(t, err)
		require.NoError(t, c.TruncateBefore(t.Context(), "truncated", 1))
		require.NoError(t, c.TruncateBefore(t.Context(), "$ce-emptied", 1))
		linkTo(t, c, "broken-1", "0@missing")
		time.Sleep(time.Second)
		for _, cfg := range []listener.Config{
			{Stream: "missing"},
			{Stream: "$ce-missing"},
			{Stream: "deleted"},
			{Stream: "truncated"},
			{Stream: "$ce-emptied"},
			{Stream: "$ce-broken"},
			{Stream: "account-1", From: eventstore.After(7)},
		} {
			l := stuckAt(t, c, cfg, nil)
			require.NoError(t, catchUpWithin(t, l, time.Second), cfg.Stream)
			require.NoError(t, l.Check(t.Context(), 0), cfg.Stream)
			require.Zero(t, l.Status().Behind, cfg.Stream)
		}
	})
}

func TestCatchUpReturnsEarlyIfARetryCannotHelp(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		catchUp := func(l *listener.Listener) error {
			err := catchUpWithin(t, l, time.Minute)
			require.NotErrorIs(t, err, context.DeadlineExceeded)
			return err
		}
		write(t, c, 0, 1)
		for _, cfg := range []listener.Config{
			{Stream: "s", Store: panickingStore{listener.MemoryStore()}},
			{Stream: "s", Pick: func(eventstore.ResolvedEvent) bool { panic("a mistake") }},
		} {
			l := stuckAt(t, c, cfg, nil)
			require.ErrorAs(t, catchUp(l), new(*listener.PanicError))
			require.ErrorAs(t, l.Check(t.Context(), time.Hour), new(*listener.PanicError))
			require.Equal(t, listener.StateIdle, l.Status().State)
		}

		var l *listener.Listener
		l, err := listener.New(c, listener.Config{Stream: "s", OnFailure: listener.RetryThenStop(1)},
			func(ctx context.Context, _ eventstore.ResolvedEvent) error { return l.CatchUp(ctx) })
		require.NoError(t, err)
		require.ErrorIs(t, l.Run(t.Context()), eventstore.ErrArgument)
		require.ErrorAs(t, catchUp(l), new(*listener.HandlerError))

		closed := srv.Client(t)
		require.NoError(t, closed.Close())
		require.ErrorIs(t, catchUp(stuckAt(t, closed, listener.Config{Stream: "s"}, nil)), eventstore.ErrClosed)

		_, err = c.HardDelete(t.Context(), "s", eventstore.Any)
		require.NoError(t, err)
		require.ErrorIs(t, catchUp(l), eventstore.ErrStreamDeleted)
	})
}

func TestProbesNoticeARestore(t *testing.T) {
	for name, cfg := range sources {
		for newEvents, want := range map[int]error{0: listener.ErrBeyondEnd, 6: eventstore.ErrHistoryChanged} {
			t.Run(fmt.Sprint(name, "/", newEvents), func(t *testing.T) {
				restore.Run(t, func(t *testing.T, p *restore.Pair) {
					p.Write(t, "account-1", "kept")
					p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
					p.Backup.Write(t, "account-1", restore.Texts("new", newEvents)...)
					cfg.Store = listener.MemoryStore()
					require.NoError(t, runFor(t, stuckAt(t, p.Client, cfg, nil), time.Minute))
					observer := stuckAt(t, p.Client, cfg, nil)
					require.NoError(t, observer.Check(t.Context(), 0))
					p.Restore()
					time.Sleep(time.Second)
					require.ErrorIs(t, observer.Check(t.Context(), time.Hour), want)
					require.ErrorIs(t, catchUpWithin(t, observer, time.Minute), want)
					observer.Status()
					time.Sleep(time.Minute)
					require.GreaterOrEqual(t, observer.Status().Behind, time.Minute)
				}, eventstoretest.Projections())
			})
		}
	}
}

func TestCheckSearchesEachEventOnce(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		picks := 0
		l := stuckAt(t, c, listener.Config{Stream: "s", Pick: func(eventstore.ResolvedEvent) bool {
			picks++
			return false
		}}, nil)
		for round := range 3 {
			write(t, c, 1000*round, 1000)
			require.NoError(t, l.Check(t.Context(), 0))
		}
		require.Equal(t, 3000, picks)
	})
}

// Servers write the checkpoint of a projection after its links, so the log before it needs no search.
func TestTheCheckpointOfAProjectionLimitsTheSearch(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		save := func(commit, prepare int64) {
			tag := fmt.Appendf(nil, `{"$v":"3:-1:1:4","$c":%d,"$p":%d}`, commit, prepare)
			_, err := c.AppendOne(t.Context(), "$projections-$by_category-checkpoint", eventstore.Any,
				eventstore.EventData{Type: "$ProjectionCheckpoint", Metadata: tag})
			require.NoError(t, err)
		}
		l := stuckAt(t, c, listener.Config{Stream: "$ce-account"}, nil)
		save(0, -1)
		appendTo(t, c, "account-1", "a")
		require.ErrorContains(t, catchUpWithin(t, l, time.Second), "has not linked")
		p, _ := endOfLog(t, c).Position()
		save(p.Commit, p.Prepare)
		require.NoError(t, catchUpWithin(t, l, time.Second))
	})
}

func TestAUserWhoMayNotReadTheLogSeesTheLinks(t *testing.T) {
	bubbleWithLinks(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		log := new(locked.Text)
		cfg := listener.Config{Stream: "$ce-account", Logger: slog.New(slog.NewTextHandler(log, nil))}
		l := stuckAt(t, srv.Client(t, eventstore.WithCredentials("", "")), cfg, nil)
		_, err := c.SetMetadata(t.Context(), cfg.Stream, eventstore.Any, eventstore.StreamMetadata{ACL: &eventstore.ACL{Read: []string{"$all"}}})
		require.NoError(t, err)
		release := srv.HoldProjections()
		appendTo(t, c, "account-1", "a")
		require.NoError(t, catchUpWithin(t, l, time.Second))
		release()
		synctest.Wait()
		require.ErrorContains(t, catchUpWithin(t, l, time.Second), "0@account-1")
		require.Equal(t, 1, strings.Count(log.String(), "may not read $all"))
	})
}

// hangingLoads is a store whose loads can hang.
type hangingLoads struct {
	countedLoads
	hangs atomic.Bool
}

func (s *hangingLoads) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	at, err := s.countedLoads.Load(ctx, name)
	if s.hangs.Load() {
		<-ctx.Done()
		return at, ctx.Err()
	}
	return at, err
}

func TestStatusIsCheap(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		store := &hangingLoads{countedLoads: countedLoads{Store: listener.MemoryStore()}}
		l := stuckAt(t, c, listener.Config{Stream: "s", Store: store}, nil)
		loadsInTenSeconds := func() int64 {
			store.loads.Store(0)
			for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
				l.Status()
			}
			return store.loads.Load()
		}
		require.EqualValues(t, 10, loadsInTenSeconds())
		stop := start(t, l)
		require.Zero(t, loadsInTenSeconds())
		require.NoError(t, stop())

		store.hangs.Store(true)
		require.EqualValues(t, 4, loadsInTenSeconds())
		time.Sleep(time.Minute)
		first := make(chan listener.Status, 1)
		go func() { first <- l.Status() }()
		synctest.Wait()
		l.Status()
		require.Empty(t, first, "the second call does not wait for the first")
		<-first
	})
}

func TestARestoreDuringACheckIsNoticed(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		p.Original.Write(t, "account-1", restore.Texts("old", 3)...)
		p.Backup.Write(t, "account-1", restore.Texts("new", 3)...)
		pick := func(eventstore.ResolvedEvent) bool { return true }
		l := stuckAt(t, p.Client, listener.Config{Stream: "account-1", Pick: func(e eventstore.ResolvedEvent) bool { return pick(e) }}, nil)
		require.NoError(t, runFor(t, l, time.Minute))
		require.NoError(t, l.Check(t.Context(), 0))
		p.Original.Write(t, "account-1", "later")
		pick = func(eventstore.ResolvedEvent) bool {
			p.Restore()
			time.Sleep(time.Second)
			return false
		}
		require.ErrorIs(t, l.Check(t.Context(), 0), eventstore.ErrHistoryChanged)
	})
}

// That happens if the client reads from a follower.
func TestCheckWaitsForAServerThatIsBehindTheCheckpoint(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		cfg := listener.Config{Stream: "s", Store: listener.MemoryStore()}
		require.NoError(t, cfg.Store.Save(t.Context(), "s", eventstore.After(1)))
		l := stuckAt(t, c, cfg, nil)
		write(t, c, 0, 1)
		require.ErrorIs(t, l.Check(t.Context(), 0), listener.ErrBeyondEnd)
		result := make(chan error)
		go func() { result <- l.Check(t.Context(), 0) }()
		time.Sleep(3 * time.Second)
		write(t, c, 1, 1)
		require.NoError(t, <-result)
	})
}
