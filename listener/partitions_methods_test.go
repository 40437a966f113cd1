package listener_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

func TestPauseCoversThePartitionsOfAllInstances(t *testing.T) {
	eachTeam(t, func(t *testing.T, m *team) {
		a, _ := m.start("a")
		b, stopB := m.start("b")
		time.Sleep(5 * time.Second)
		m.round()
		m.requireCaughtUp(a)
		_, err := b.Pause(t.Context())
		require.NoError(t, err)
		m.round()
		m.start("c")
		time.Sleep(time.Minute)
		require.Len(t, m.behind(), teamKeys)
		require.Equal(t, listener.StatePaused, a.Status().State)
		require.Equal(t, listener.StatePaused, b.Status().State)
		require.NoError(t, a.Resume(t.Context()), "it has no effect")
		require.NoError(t, b.Resume(t.Context()))
		require.Equal(t, listener.StateFollowing, b.Status().State)
		m.requireCaughtUp(a)

		_, err = b.Pause(t.Context())
		require.NoError(t, err)
		m.round()
		stopB()
		m.requireCaughtUp(a)
	})
}

func TestAHandlerCanPauseAndStopItsPartitions(t *testing.T) {
	withTeam(t, "plain", func(t *testing.T, m *team) {
		writeTypes(t, m.client, "order-1", "pause", "stop", "later")
		var l *listener.Listener
		l, err := listener.New(m.client, m.cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Type == "stop" {
				l.Stop()
				return nil
			}
			_, err := l.Pause(ctx)
			if !errors.Is(l.WaitFor(ctx, "order-1", 0), eventstore.ErrArgument) || !errors.Is(l.CatchUp(ctx), eventstore.ErrArgument) {
				t.Error("a handler must not wait for its listener")
			}
			return err
		})
		require.NoError(t, err)
		stop := start(t, l)
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, l.Status().Handled)
		require.NoError(t, l.Resume(t.Context()))
		time.Sleep(time.Minute)
		require.Equal(t, listener.StateStopped, l.Status().State)
		require.EqualValues(t, 2, l.Status().Handled)
		require.NoError(t, stop())
	})
}

func TestWaitForWithAKeyOrALinkWaitsForAllPartitions(t *testing.T) {
	for name, key := range map[string]func(eventstore.ResolvedEvent) string{"link": nil, "key": func(e eventstore.ResolvedEvent) string { return e.Event.Type }} {
		t.Run(name, func(t *testing.T) {
			withTeam(t, "plain", func(t *testing.T, m *team) {
				m.cfg.Stream, m.cfg.Where, m.cfg.Key = "s", eventstore.Filter{}, key
				if key != nil {
					writeTypes(t, m.client, "s", "order-1", "order-2")
				}
				for _, stream := range map[string][]string{"link": {"order-1", "order-2"}}[name] {
					writeTypes(t, m.client, stream, stream)
					_, err := m.client.AppendOne(t.Context(), "s", eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte("0@" + stream)})
					require.NoError(t, err)
				}
				open := make(chan struct{})
				l, err := listener.New(m.client, m.cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
					if e.Event.Type == "order-1" {
						<-open
					}
					return nil
				})
				require.NoError(t, err)
				keepRunning(t, l)
				err = waitBriefly(t, l, "s", 1)
				close(open)
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.NoError(t, waitBriefly(t, l, "s", 1))
			})
		})
	}
}

func TestPartitionsInheritAndListHeldKeys(t *testing.T) {
	eachTeam(t, func(t *testing.T, m *team) {
		m.cfg.OnFailure = listener.RetryThenHold(2)
		m.failFor("order-1", "old", "a", "b")
		_, stopOld := m.start("old", partitions(0))
		a, stopA := m.start("a")
		m.round()
		time.Sleep(5 * time.Second)
		require.ErrorIs(t, catchUpWithin(t, a, 5*time.Second), listener.ErrHeld)
		require.Equal(t, 1, a.Status().Held.Events)
		stopOld()
		b, stopB := m.start("b")
		time.Sleep(5 * time.Second)
		m.refuse(func(owner string, e *eventstore.Event) error {
			isPoison := e.Stream == "order-1" || e.Stream == "order-2"
			if isPoison && owner != "fixed" {
				return errors.New("poison")
			}
			return nil
		})
		m.round()
		time.Sleep(10 * time.Second)
		require.ElementsMatch(t, []string{"order-1", "order-2"}, m.behind())
		for _, l := range []*listener.Listener{a, b, m.instance("observer")} {
			held := l.Status().Held
			require.Equal(t, `"order-1" (2 events from 0@order-1): poison; "order-2" (1 event from 1@order-2): poison`, held.String())
			require.Equal(t, 3, held.Events)
			require.ErrorIs(t, catchUpWithin(t, l, 5*time.Second), listener.ErrHeld)
			require.ErrorIs(t, checkBriefly(t, l, 0), listener.ErrHeld)
			require.ErrorIs(t, waitBriefly(t, l, "order-2", 1), listener.ErrHeld)
		}
		require.Len(t, failures(t, m.client, listener.SkippedStream("l")), 2)
		stopA()
		stopB()
		m.round()
		require.NotErrorIs(t, catchUpWithin(t, a, 5*time.Second), listener.ErrHeld, "other events are missing too")
		fixed, _ := m.start("fixed")
		m.requireCaughtUp(fixed)
		require.Empty(t, failures(t, m.client, listener.SkippedStream("l")))
	})
}

func TestPartitionsKeepEachOthersSkippedEvents(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		m.cfg.OnFailure = listener.RetryThenSkip(1)
		var isFixed atomic.Bool
		instance := func() *listener.Listener {
			cfg := m.cfg
			cfg.Store = nil
			l, err := listener.NewTx(m.client, cfg, m.cfg.Store.(*leasedTxStore), func(_ context.Context, tx *txData, e eventstore.ResolvedEvent) error {
				tx.values[e.Event.Stream] += "x"
				if !isFixed.Load() {
					return errors.New("poison")
				}
				return nil
			})
			require.NoError(t, err)
			return l
		}
		l := instance()
		keepRunning(t, l)
		time.Sleep(time.Second)
		writeTypes(t, m.client, "order-1", "bad") // the other partitions stay before it
		require.ErrorIs(t, waitBriefly(t, l, "order-1", 0), listener.ErrGivenUp)
		keepRunning(t, instance())
		time.Sleep(5 * time.Second)
		require.Len(t, failures(t, m.client, listener.SkippedStream("l")), 1)
		isFixed.Store(true)
		for _, want := range []int{1, 0} {
			handled, err := l.ReplayFailed(t.Context())
			require.NoError(t, err)
			require.Equal(t, want, handled)
		}
		require.NoError(t, waitBriefly(t, l, "order-1", 0))
	})
}

func TestSavingTheCheckpointMovesAllPartitions(t *testing.T) {
	withTeam(t, "plain", func(t *testing.T, m *team) {
		a, _ := m.start("a")
		m.start("b")
		m.round()
		time.Sleep(5 * time.Second)
		require.NoError(t, m.clear(t.Context(), nil))
		require.NoError(t, m.cfg.Store.Save(t.Context(), "l", eventstore.Start))
		time.Sleep(10 * time.Second)
		m.requireCaughtUp(a)
	})
}

func TestPartitionsBeginAtTheEnd(t *testing.T) {
	eachTeam(t, func(_ *testing.T, m *team) {
		m.round()
		m.cfg.From, m.next = eventstore.End, map[string]int64{}
		for stream := range m.written {
			m.next[stream] = 1
		}
		_, stop := m.start("a")
		stop()
		m.round()
		l, _ := m.start("b")
		m.requireCaughtUp(l)
	})
}

func TestAPatchEndsAtTheCheckpointOfEachPartition(t *testing.T) {
	withTeam(t, "plain", func(t *testing.T, m *team) {
		m.failFor("order-1", "a")
		l, _ := m.start("a")
		m.round()
		time.Sleep(5 * time.Second)
		var patched []string
		_, err := l.RunPatch(t.Context(), listener.PatchConfig{}, func(_ context.Context, e eventstore.ResolvedEvent) error {
			patched = append(patched, e.Event.Stream)
			return nil
		})
		require.NoError(t, err)
		require.Len(t, patched, teamKeys-len(m.behind()))
		require.NotContains(t, patched, "order-1")
	})
}

func TestTheCallbacksOfPartitions(t *testing.T) {
	withTeam(t, "plain", func(t *testing.T, m *team) {
		m.round()
		m.refuse(func(string, *eventstore.Event) error {
			time.Sleep(time.Second)
			return nil
		})
		var inits, caughtUp, notices atomic.Int64
		m.cfg.OnNotice = func(subscription.Notice) { notices.Add(1) }
		m.cfg.OnInit = func(context.Context) error {
			inits.Add(1)
			return nil
		}
		m.cfg.OnCaughtUp = func(context.Context) {
			caughtUp.Add(1)
			if len(m.behind()) > 0 {
				t.Error("a partition is still behind")
			}
		}
		for run := range int64(2) {
			require.NoError(t, runFor(t, m.instance("a"), time.Minute))
			require.Equal(t, []int64{run + 1, run + 1, 6 * (run + 1)}, []int64{inits.Load(), caughtUp.Load(), notices.Load()})
		}
	})
}

func TestAFailureOfOnePartitionEndsRun(t *testing.T) {
	withTeam(t, "plain", func(t *testing.T, m *team) {
		m.cfg.Key = func(e eventstore.ResolvedEvent) string { return e.Event.Stream }
		m.round()
		m.failFor("order-1", "a")
		err := runFor(t, m.instance("a", func(cfg *listener.Config) { cfg.OnFailure = listener.RetryThenStop(2) }), time.Minute)
		require.ErrorAs(t, err, new(*listener.HandlerError))
		require.ErrorContains(t, err, fmt.Sprint("partition ", partitionOf("order-1", 6)))

		m.round()
		badKey := func(cfg *listener.Config) { cfg.Key = func(eventstore.ResolvedEvent) string { panic("no key") } }
		require.ErrorAs(t, runFor(t, m.instance("b", badKey), time.Minute), new(*listener.PanicError))

		badHook := func(cfg *listener.Config) { cfg.OnCaughtUp = func(context.Context) { panic("hook") } }
		require.PanicsWithValue(t, "hook", func() { _ = runFor(t, m.instance("c", badHook), time.Minute) })
	})
}

func TestAHandlerOfAPartitionCanSubscribeToAnotherStream(t *testing.T) {
	withTeam(t, "plain", func(t *testing.T, m *team) {
		writeTypes(t, m.client, "other", "wanted")
		writeTypes(t, m.client, "order-1", "changed")
		var got string
		l, err := listener.New(m.client, m.cfg, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
			sub, err := subscription.Open(ctx, m.client, subscription.Config{Stream: "other"})
			if err != nil {
				return err
			}
			e, err := sub.Recv(ctx)
			got = e.Event.Type
			return errors.Join(err, sub.Close())
		})
		require.NoError(t, err)
		require.NoError(t, runFor(t, l, time.Minute))
		require.Equal(t, "wanted", got)
	})
}

func TestOneReportCoversAllPartitions(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		m.cfg.Report = true
		m.start("a")
		time.Sleep(5 * time.Second)
		m.start("b")
		time.Sleep(10 * time.Second)
		const ofB = "order-2"
		require.GreaterOrEqual(t, partitionOf(ofB, 6), 3)
		writeTypes(t, m.client, ofB, "changed")
		written, err := m.client.LastEvent(t.Context(), eventstore.AllStreams, eventstore.Category("order"))
		require.NoError(t, err)
		time.Sleep(checkpoints.CalmReportInterval + 5*time.Second)
		report, number := lastReport(t, m.client, "l")
		require.Equal(t, []any{"a", checkpoints.CaughtUp, false}, []any{report.Owner, report.Listener.State, report.Listener.Picks})
		order, err := report.Position().Compare(written.Checkpoint())
		require.NoError(t, err)
		require.GreaterOrEqual(t, order, 0)
		time.Sleep(testenv.ByLane(5*time.Minute, time.Hour))
		_, later := lastReport(t, m.client, "l")
		require.Equal(t, number, later, "nothing has happened")

		m.failFor(ofB, "a", "b")
		writeTypes(t, m.client, ofB, "changed")
		for range 12 { // also while the partition changes hands
			time.Sleep(17 * time.Second)
			report, _ = lastReport(t, m.client, "l")
			require.Equal(t, []string{"1@" + ofB, "poison"}, []string{report.Listener.Stuck, report.Listener.Error})
		}
	})
}

func TestANewInstanceGetsThePartitionWithHeldKeys(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		m.cfg.OnFailure = listener.RetryThenHold(1)
		m.failFor("order-1", "a")
		a, _ := m.start("a")
		m.round()
		require.ErrorIs(t, catchUpWithin(t, a, 5*time.Second), listener.ErrHeld)
		m.start("fixed")
		m.requireCaughtUp(a)
	})
}

// All partitions but one stay at the start, so the search passes handled events.
func TestCheckNoticesThatOnePartitionHasMovedBack(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		db, name := m.cfg.Store, fmt.Sprint("l/partition-", partitionOf("order-1", 6))
		a, _ := m.start("a")
		before, err := db.Load(t.Context(), name)
		require.NoError(t, err)
		writeTypes(t, m.client, "order-1", "changed")
		require.NoError(t, catchUpWithin(t, a, time.Second))
		m.failFor("order-1", "a")
		require.NoError(t, db.Save(t.Context(), name, before))
		time.Sleep(time.Millisecond)
		require.ErrorContains(t, checkBriefly(t, a, 0), "0@order-1")
	})
}

func TestTheLastReportDoesNotDependOnTheStore(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		m.cfg.Report, m.cfg.OnFailure = true, listener.RetryThenStop(1)
		db := m.cfg.Store.(*leasedTxStore)
		m.refuse(func(string, *eventstore.Event) error {
			db.load = func() { time.Sleep(2 * time.Second) } // the transaction has locked the store
			return errors.New("poison")
		})
		writeTypes(t, m.client, "order-1", "changed")
		require.Error(t, runFor(t, m.instance("a"), time.Minute))
		report, _ := lastReport(t, m.client, "l")
		require.Equal(t, checkpoints.Failed, report.Listener.State)
	})
}

func TestAFailedResetDoesNotReviveARemovedCheckpoint(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		a, _ := m.start("a")
		m.round()
		m.requireCaughtUp(a)
		db := m.cfg.Store.(*leasedTxStore)
		db.locked(t, func() { delete(db.data.checkpoints, "l/partition-0") })
		require.Error(t, listener.Reset(t.Context(), a, func(context.Context, *txData) error { return errors.New("typo") }))
		time.Sleep(20 * time.Second)
		require.EqualValues(t, teamKeys, a.Status().Handled)
		require.ErrorContains(t, a.Status().LastError, `"l/partition-0" was removed or replaced`)
		require.NoError(t, listener.Reset(t.Context(), a, m.clear))
		m.requireCaughtUp(a)
	})
}

// The instance has not noticed the reset yet.
func TestAPartitionCommitsNothingOnceAResetHasBegun(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		m.start("a")
		time.Sleep(1100 * time.Millisecond)
		require.NoError(t, listener.Reset(t.Context(), m.instance("tool"), m.clear))
		m.round()
		time.Sleep(100 * time.Millisecond)
		require.Len(t, m.behind(), teamKeys)
		time.Sleep(5 * time.Second)
		require.Empty(t, m.behind())
	})
}

func TestPauseInAHandlerReturnsTheCheckpointOfItsPartition(t *testing.T) {
	for _, n := range []int{0, 1, 6} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 6)
			var l *listener.Listener
			var at eventstore.Checkpoint
			l = newOfKind(t, "plain", c, listener.Config{Stream: "s", Partitions: n}, func(ctx context.Context, e eventstore.ResolvedEvent) (err error) {
				if e.Event.Number == 4 {
					at, err = l.Pause(ctx)
				}
				return err
			})
			require.NoError(t, runFor(t, l, time.Minute))
			require.Equal(t, eventstore.After(3), at, "%d partitions", n)
		})
	}
}
