package listener_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

func lastReport(t *testing.T, c *eventstore.Client, name string) (r checkpoints.Record, number int64) {
	t.Helper()
	e, err := c.LastEvent(t.Context(), "listener_report-"+name)
	require.NoError(t, err)
	require.NoError(t, e.Event.Decode(&r))
	return r, e.Event.Number
}

func startReporter(t *testing.T, c *eventstore.Client, cfg listener.Config, h listener.Handler) (stop func() error) {
	t.Helper()
	cfg.Report = true
	l, err := listener.New(c, cfg, h)
	require.NoError(t, err)
	return start(t, l)
}

func handleNothing(context.Context, eventstore.ResolvedEvent) error { return nil }

// A report never causes another report, even among listeners that follow $all.
func TestIdleListenersReportNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Projections: true})).Client(t)
		write(t, c, 0, 3)
		all := eventstore.AllStreams
		pick := func(e eventstore.ResolvedEvent) bool { return e.Original().Stream == "s" }
		filtered := []listener.Config{
			{Name: "stream", Stream: "s"},
			{Name: "replica", Stream: "s"},
			{Name: "replica", Stream: "s"},
			{Name: "empty", Stream: "$ce-none"},
			{Name: "filter", Stream: all, Where: eventstore.StreamPrefix("s")},
			{Name: "filter and pick", Stream: all, Where: eventstore.StreamPrefix("s"), Pick: pick},
			{Name: "filter and holds", Stream: all, Where: eventstore.StreamPrefix("s"), Pick: pick, OnFailure: listener.RetryThenHold(1)},
		}
		unfiltered := []listener.Config{
			{Name: "pick", Stream: all, Pick: pick},
			{Name: "holds", Stream: all, Pick: pick, OnFailure: listener.RetryThenHold(1)},
			{Name: "all", Stream: all},
			{Name: "parallel", Stream: all, Parallel: 2},
			{Name: "no system events", Stream: all, Where: eventstore.ExcludeSystemEvents()},
		}
		for _, cfg := range append(unfiltered, filtered...) {
			stop := startReporter(t, c, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
				if strings.HasSuffix(cfg.Name, "holds") {
					return errors.New("no such column")
				}
				o := e.Original()
				if strings.Contains(o.Stream+string(o.Data), "listener_report-") {
					t.Errorf("%s has received %d@%s", cfg.Name, o.Number, o.Stream)
				}
				return nil
			})
			defer func() { require.NoError(t, stop()) }()
		}
		end := func() eventstore.Checkpoint {
			e, err := c.LastEvent(t.Context(), all)
			require.NoError(t, err)
			return e.Checkpoint()
		}
		time.Sleep(time.Minute)
		before := end()
		time.Sleep(3 * time.Minute)
		require.Equal(t, before, end())

		numbers := func() (list []int64) {
			for _, cfg := range filtered {
				_, number := lastReport(t, c, cfg.Name)
				list = append(list, number)
			}
			return list
		}
		idle := numbers()
		for range 100 {
			_, err := c.AppendOne(t.Context(), "other", eventstore.Any, eventstore.JSONEvent("other", 0))
			require.NoError(t, err)
			time.Sleep(time.Second)
		}
		require.Equal(t, idle, numbers())
		for _, name := range []string{"all", "pick", "holds"} {
			_, number := lastReport(t, c, name)
			require.InDelta(t, 5, number, 1, "%s: a listener that keeps up reports every 30 s, also if Pick leaves out the events", name)
		}
		for range 300 {
			appendTo(t, c, "other", "other")
			time.Sleep(time.Second)
		}
		page, err := c.ReadPage(t.Context(), "listener_report-all", eventstore.Start, 100)
		require.NoError(t, err)
		require.Len(t, page.Events, checkpoints.Kept)
	})
}

func TestOnlyTheActiveInstanceReports(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		store := newLeasedTxStore()
		instance := func(owner string) func() error {
			return startReporter(t, c, listener.Config{Name: "l", Stream: "s", Store: store, Owner: owner}, handleNothing)
		}
		want := func(owner, state string) int64 {
			t.Helper()
			r, number := lastReport(t, c, "l")
			require.Equal(t, []any{owner, state, eventstore.After(2)}, []any{r.Owner, r.Listener.State, r.Position()})
			return number
		}
		stopA, stopB, stopC := instance("a"), instance("b"), instance("c")
		time.Sleep(time.Minute)
		require.NoError(t, stopC())
		require.Zero(t, want("a", checkpoints.CaughtUp))

		require.NoError(t, stopA())
		time.Sleep(15 * time.Second)
		want("b", checkpoints.CaughtUp)
		require.NoError(t, stopB())
		want("b", checkpoints.Exited)
	})
}

func TestAReplicaThatExitsDoesNotHideOneThatRuns(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		stopOld := startReporter(t, c, listener.Config{Name: "l", Stream: "s", Owner: "old"}, handleNothing)
		stopNew := startReporter(t, c, listener.Config{Name: "l", Stream: "s", Owner: "new"}, handleNothing)
		time.Sleep(time.Minute)
		require.NoError(t, stopOld())
		time.Sleep(15 * time.Second)
		r, _ := lastReport(t, c, "l")
		require.Equal(t, "new", r.Owner)
		require.NoError(t, stopNew())
	})
}

func TestADeletedReportComesBackWithItsLimit(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		stop := startReporter(t, c, listener.Config{Name: "l", Stream: "s"}, handleNothing)
		time.Sleep(5 * time.Second)
		_, err := c.Delete(t.Context(), "listener_report-l", eventstore.Any)
		require.NoError(t, err)
		time.Sleep(15 * time.Second)
		r, _ := lastReport(t, c, "l")
		require.Equal(t, checkpoints.CaughtUp, r.Listener.State)
		m, err := c.Metadata(t.Context(), "listener_report-l")
		require.NoError(t, err)
		require.EqualValues(t, checkpoints.Kept, m.MaxCount)
		require.NoError(t, stop())
	})
}

func TestTheLastReportHasTheErrorOfRun(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		cfg := listener.Config{Name: "l", Stream: "s"}
		require.NoError(t, startReporter(t, c, cfg, handleNothing)())
		cfg.OnInit = func(context.Context) error { return errors.New(strings.Repeat("ö", 10_000)) }
		require.Error(t, startReporter(t, c, cfg, handleNothing)())
		r, _ := lastReport(t, c, "l")
		require.Equal(t, checkpoints.Failed, r.Listener.State)
		require.Equal(t, "OnInit: "+strings.Repeat("ö", 192)+" … "+strings.Repeat("ö", 297), r.Listener.Error)
		require.Equal(t, eventstore.After(2), r.Position(), "it has not loaded its checkpoint")
	})
}

func TestAFailureToReportIsOnlyLogged(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		_, err := c.HardDelete(t.Context(), "listener_report-l", eventstore.Any)
		require.NoError(t, err)
		var log locked.Text
		var handled seen
		cfg := listener.Config{Name: "l", Stream: "s", Logger: slog.New(slog.NewTextHandler(&log, nil))}
		stop := startReporter(t, c, cfg, handled.handle)
		for i := range 100 {
			write(t, c, i, 1)
			time.Sleep(time.Second)
		}
		require.NoError(t, stop())
		require.Len(t, handled.numbers, 100)
		require.Equal(t, 2, strings.Count(log.String(), "cannot report its state"), log.String())
	})
}

func TestAServerThatHangsDelaysTheEndOfRunByASecond(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		stop := startReporter(t, c, listener.Config{Name: "l", Stream: "s"}, handleNothing)
		srv.Pause()
		defer srv.Resume()
		time.Sleep(2500 * time.Millisecond)
		startedAt := time.Now()
		require.NoError(t, stop())
		require.Equal(t, time.Second, time.Since(startedAt))
	})
}

// The reports and the reads of the stream's end run on goroutines in which no program could recover.
func TestAPanicOfAHookInTheBackgroundEndsNothing(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		hook, log := new(hookPanics), new(locked.Text)
		cfg := listener.Config{Name: "l", Stream: "s", Report: true, Logger: slog.New(slog.NewTextHandler(log, nil))}
		l := newOfKind(t, "plain", srv.Client(t, eventstore.WithHooks(hook)), cfg, failingWith(errors.New("poison")))
		keepRunning(t, l)
		hook.isArmed.Store(true)
		time.Sleep(time.Minute)
		hook.isArmed.Store(false)
		require.Equal(t, listener.StateRetrying, l.Status().State)
		require.Regexp(t, "cannot report its state.*broken hook", log.String())
	})
}
