package health_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/health"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/feed"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

// database is a store with leases that the server under test does not show.
type database struct {
	listener.Store

	isDown atomic.Bool
}

func newDatabase(t *testing.T) *database {
	t.Helper()
	other := incidents.New(t, incidents.Options{Server: []eventstoretest.Option{eventstoretest.InMemory()}})
	return &database{Store: listener.StreamStore(other.Client, "checkpoint-")}
}

func (d *database) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	if d.isDown.Load() {
		return nil, errors.New("connection refused")
	}
	lease, err := d.Store.(listener.Leaser).Acquire(ctx, name, owner, ttl)
	return databaseLease{lease, d}, err
}

type databaseLease struct {
	listener.Lease

	db *database
}

func (l databaseLease) Renew(ctx context.Context) error {
	if l.db.isDown.Load() {
		return errors.New("connection refused")
	}
	return l.Lease.Renew(ctx)
}

var withoutProjections = []eventstoretest.Option{eventstoretest.WithServer(server.Config{})}

func reporting(name, stream string) listener.Config {
	return listener.Config{Name: name, Stream: stream, Store: listener.MemoryStore(), Report: true}
}

// runUntilKilled runs a listener that cannot write its last report.
func runUntilKilled(t *testing.T, s *incidents.Scene, cfg listener.Config, h listener.Handler) (l *listener.Listener, kill func()) {
	t.Helper()
	own := s.Server.Client(t)
	l, err := listener.New(own, cfg, h)
	require.NoError(t, err)
	s.Go(func(ctx context.Context) error {
		_ = l.Run(ctx)
		return nil
	})
	return l, func() { require.NoError(t, own.Close()) }
}

func failingOn(stream string, isFixed *atomic.Bool) listener.Handler {
	return func(_ context.Context, e eventstore.ResolvedEvent) error {
		if e.Event.Stream == stream && !isFixed.Load() {
			return errors.New("no such column")
		}
		return nil
	}
}

func TestWorkingReportersAreNoProblem(t *testing.T) {
	overTCPOrBoth(t, func(t *testing.T, s *incidents.Scene) {
		s.Append("old", 100)
		time.Sleep(longAgo)
		trickle(s, "new", 3*time.Second)
		want := map[string]string{"slow": "behind"}
		wrapped := struct{ listener.Store }{listener.StreamStore(s.Client, "other.")}
		for _, cfg := range []listener.Config{
			{Name: "busy", Stream: "new", Store: listener.MemoryStore()},
			{Name: "idle", Stream: "old", Store: listener.MemoryStore()},
			{Name: "from the end", Stream: "old", From: eventstore.End, Store: listener.MemoryStore()},
			{Name: "picks", Stream: eventstore.AllStreams, Pick: pickNone, Store: listener.MemoryStore()},
			{Name: "filter", Stream: eventstore.AllStreams, Where: eventstore.Category("none"), Store: listener.MemoryStore()},
			{Name: "stream store", Stream: "new"},
			{Name: "wrapped", Stream: "new", Store: wrapped, NoLease: true},
		} {
			cfg.Report = true
			s.Listen(cfg, nil)
			want[cfg.Name] = "ok"
		}
		s.Listen(reporting("slow", "old"), handling(2*time.Second))
		time.Sleep(25 * time.Second)
		throughout(t, s, 70*time.Second, func(r health.Report) {
			require.Equal(t, want, verdicts(r, health.Listener))
			listeners := 0
			for _, item := range r.Items {
				if item.Kind == health.Listener {
					listeners++
				}
			}
			require.Len(t, want, listeners, "each is shown once")
			require.Equal(t, "checkpoint-stream store", itemOf(t, r, "stream store").CheckpointStream)
			slow := itemOf(t, r, "slow")
			require.InDelta(t, 1-float64(*slow.Lag)/100, slow.Progress, 0.05)
			require.InEpsilon(t, 2**slow.Lag, slow.RemainingSeconds, 0.3)
			require.Regexp(t, `handled \d+% of its stream. The rest will take about \d`, slow.Detail)
			require.Contains(t, r.Hint, "set Report", "other listeners may still be missing")
		})
	})
}

func TestAHandoverBetweenReportersIsNoProblem(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		cfg := listener.Config{Name: "l", Stream: "s", Store: newDatabase(t), Report: true}
		stop := s.Listen(cfg, nil)
		s.Listen(cfg, handling(0))
		time.Sleep(3100 * time.Millisecond)
		stop()
		s.Append("s", 1)
		require.Equal(t, map[string]string{"l": "ok"}, verdicts(check(t, new(health.Checker), s), health.Listener))
	})
}

func TestReportsDoNotWaitInAll(t *testing.T) {
	overBoth(t, func(t *testing.T, s *incidents.Scene) {
		s.Listen(reporting("a", eventstore.AllStreams), nil)
		s.Listen(reporting("b", eventstore.AllStreams), nil)
		time.Sleep(time.Second)
		_, err := s.Client.AppendOne(t.Context(), "skipped-c/held", eventstore.Any, eventstore.JSONEvent("listener-held", nil))
		require.NoError(t, err)
		time.Sleep(2 * time.Minute)
		r := check(t, new(health.Checker), s)
		require.Equal(t, map[string]string{"a": "ok", "b": "ok"}, verdicts(r, health.Listener))
		require.Zero(t, *itemOf(t, r, "a").Lag)
	})
}

// More events than a check scans are between the last report and the event that waits.
func TestAKilledReporterOnABusyLog(t *testing.T) {
	inBubble(t, incidents.Options{Server: withoutProjections}, func(t *testing.T, s *incidents.Scene) {
		s.Append("order-1", 1)
		cfg := reporting("idle", eventstore.AllStreams)
		cfg.Where = eventstore.Category("order")
		_, kill := runUntilKilled(t, s, cfg, handling(0))
		time.Sleep(5 * time.Second)
		for range 25 {
			s.Append("other-1", 1000)
		}
		time.Sleep(2 * time.Minute)
		require.Equal(t, map[string]string{"idle": "ok"}, verdicts(check(t, new(health.Checker), s), health.Listener))

		kill()
		s.Append("order-1", 1)
		time.Sleep(2 * time.Minute)
		s.Append("order-1", 1)
		r := check(t, new(health.Checker), s)
		require.Equal(t, map[string]string{"idle": "stalled!"}, verdicts(r, health.Listener))
		require.EqualValues(t, 2, *itemOf(t, r, "idle").Lag)
	})
}

func TestUnhealthyReporters(t *testing.T) {
	overBoth(t, func(t *testing.T, s *incidents.Scene) {
		s.Append("order-1", 4)
		s.Listen(reporting("exited", "order-1"), nil)()
		s.Listen(reporting("hangs", "order-1"), handling(time.Hour))
		db, outage := newDatabase(t), reporting("outage", "order-1")
		outage.Store = db
		s.Listen(outage, nil)
		_, kill := runUntilKilled(t, s, reporting("killed", "order-1"), handling(0))
		paused, _ := runUntilKilled(t, s, reporting("paused", "order-1"), handling(0))
		failed := reporting("failed", "order-1")
		failed.OnFailure = listener.RetryThenStop(1)
		runUntilKilled(t, s, failed, failingOn("order-1", new(atomic.Bool)))
		time.Sleep(5 * time.Second)
		kill()
		_, err := paused.Pause(t.Context())
		require.NoError(t, err)
		db.isDown.Store(true)
		time.Sleep(20 * time.Second)
		s.Append("order-1", 3)
		time.Sleep(130 * time.Second)

		r := check(t, new(health.Checker), s)
		require.Equal(t, map[string]string{
			"exited": "stopped!", "failed": "stopped!", "hangs": "stalled!", "killed": "stalled!", "paused": "stalled!", "outage": "stalled!",
		}, verdicts(r, health.Listener))
		for name, text := range map[string]string{
			"exited": `delete the stream "listener_report-exited"`, "failed": "no such column", "hangs": "stuck at 0@order-1",
			"killed": "make sure that it is running", "paused": "it is paused", "outage": "connection refused",
		} {
			item := itemOf(t, r, name)
			require.Contains(t, fmt.Sprint(item.Detail, item.CauseLines()), text)
		}

		db.isDown.Store(false)
		_, err = s.Client.Delete(t.Context(), "listener_report-exited", eventstore.Any)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		r = check(t, new(health.Checker), s)
		require.NotContains(t, verdicts(r, health.Listener), "exited")
		require.Equal(t, health.OK, itemOf(t, r, "outage").Verdict)
		require.Empty(t, itemOf(t, r, "outage").Failures)
	})
}

// The instances release the lease from time to time, so that another one can try.
func TestAStuckListenerAlwaysNamesItsEvent(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		s.Append("order-1", 1)
		s.Append("order-2", 1)
		var isFixed atomic.Bool
		db := newDatabase(t)
		for _, cfg := range []listener.Config{
			{Name: "stream store", Stream: "$ce-order", LeaseTTL: time.Minute},
			{Name: "alone", Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Store: db, Report: true},
			{Name: "pair", Stream: "$ce-order", Store: db, Report: true},
			{Name: "pair", Stream: "$ce-order", Store: db, Report: true},
		} {
			s.Listen(cfg, failingOn("order-2", &isFixed))
		}
		time.Sleep(90 * time.Second)
		var checker health.Checker
		for end := time.Now().Add(100 * time.Second); time.Now().Before(end); time.Sleep(1300 * time.Millisecond) {
			r := check(t, &checker, s)
			for _, name := range []string{"stream store", "alone", "pair"} {
				item := itemOf(t, r, name)
				require.Equal(t, health.Stalled, item.Verdict, name)
				require.Equal(t, []health.Failure{{Kind: "stuck", Event: "0@order-2", Error: "no such column"}}, item.Failures, name)
			}
		}
		isFixed.Store(true)
		time.Sleep(time.Minute)
		r := check(t, &checker, s)
		require.Zero(t, r.Problems())
		for _, item := range r.Items {
			require.Empty(t, item.Failures, item.Name)
		}
	})
}

func TestEventsThatAreSetAsideAreAProblem(t *testing.T) {
	overBoth(t, func(t *testing.T, s *incidents.Scene) {
		s.Append("order-1", 1)
		s.Append("order-2", 12)
		var isFixed atomic.Bool
		run := func(cfg listener.Config, policy listener.Policy, h listener.Handler) *listener.Listener {
			cfg.OnFailure = policy
			l, _ := runUntilKilled(t, s, cfg, h)
			return l
		}
		h := failingOn("order-2", &isFixed)
		skips := run(listener.Config{Name: "skips", Stream: "$ce-order", Store: listener.StreamStore(s.Client, "c-")}, listener.RetryThenSkip(1), h)
		parks := run(reporting("parks", "$ce-order"), listener.RetryThenPark(1, "dead"), h)
		run(reporting("shares", "$ce-order"), listener.RetryThenPark(1, "dead"), handling(0))
		run(reporting("holds", "$ce-order"), listener.RetryThenHold(1), h)
		run(reporting("holds in all", eventstore.AllStreams), listener.RetryThenHold(1), h)
		time.Sleep(2 * time.Minute)

		r := check(t, new(health.Checker), s)
		require.Equal(t, map[string]string{
			"skips": "skipped!", "parks": "parked!", "shares": "ok", "holds": "held!", "holds in all": "held!",
		}, verdicts(r, health.Listener))
		require.Equal(t, []health.Failure{{Kind: "held", Event: "0@order-2", Key: "order-2", Error: "no such column"}}, itemOf(t, r, "holds").Failures)
		require.Len(t, itemOf(t, r, "skips").Failures, 10)
		require.Equal(t, []string{"12 events skipped, such as 0@order-2: no such column"}, itemOf(t, r, "skips").CauseLines())
		require.Equal(t, []string{"12 events parked, such as 0@order-2: no such column"}, itemOf(t, r, "parks").CauseLines())
		for _, name := range []string{"skips", "parks", "holds"} {
			require.EqualValues(t, 12, *itemOf(t, r, name).Parked, name)
		}

		isFixed.Store(true)
		for _, l := range []*listener.Listener{skips, parks} {
			_, err := l.ReplayFailed(t.Context())
			require.NoError(t, err)
		}
		time.Sleep(3 * time.Minute)
		r = check(t, new(health.Checker), s)
		require.Zero(t, r.Problems(), "%+v", r.Items)
	})
}

func TestARebuildEndsTheProblemOfSkippedEvents(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		s.Append("order-1", 1100)
		cfg := reporting("l", "order-1")
		cfg.OnFailure = listener.RetryThenSkip(1)
		stop := s.Listen(cfg, failingOn("order-1", new(atomic.Bool)))
		time.Sleep(time.Minute)
		stop()
		r := check(t, new(health.Checker), s)
		require.Equal(t, map[string]string{"l": "skipped!"}, verdicts(r, health.Listener))
		require.Contains(t, r.Notes[0], "only the first 1000 records")

		cfg.Store = listener.MemoryStore()
		s.Listen(cfg, handling(time.Second))
		time.Sleep(5 * time.Second)
		require.Equal(t, map[string]string{"l": "behind"}, verdicts(check(t, new(health.Checker), s), health.Listener))
	})
}

func TestAFeedReportsItsLiveGeneration(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		s.Append("s", 5)
		index, cfg := &oneIndex{}, reporting("search", "s")
		for generation := 1; generation <= 2; generation++ {
			source := func(context.Context, []eventstore.ResolvedEvent) ([]int, error) { return nil, nil }
			f, err := feed.New(s.Client, feed.Config{Listener: cfg, Generation: generation}, source, index)
			require.NoError(t, err)
			stop := s.Go(f.Run)
			time.Sleep(2 * time.Minute)
			require.Equal(t, map[string]string{fmt.Sprint("search/", generation): "ok"}, verdicts(check(t, new(health.Checker), s), health.Listener))
			stop()
		}
	})
}

// oneIndex remembers its live generation.
type oneIndex struct {
	nullIndex

	live int
}

func (i *oneIndex) Generations(context.Context) (int, []int, error) {
	if i.live == 0 {
		return 0, nil, nil
	}
	return i.live, []int{i.live}, nil
}

func (i *oneIndex) Switch(_ context.Context, generation int) error {
	i.live = generation
	return nil
}

func TestTheSampleOfAReport(t *testing.T) {
	record, err := os.ReadFile("../../../../testdata/formats/813cd9ca/report/record.json")
	require.NoError(t, err)
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		s.Append("s", 4)
		_, err := s.Client.AppendOne(t.Context(), "listener_report-orders", eventstore.Any, eventstore.EventData{Type: "checkpoint", Data: record})
		require.NoError(t, err)
		item := itemOf(t, check(t, new(health.Checker), s), "orders")
		require.EqualValues(t, 2, *item.Lag)
		require.InDelta(t, 0.5, item.Progress, 0)
		require.Zero(t, item.RemainingSeconds, "it is stuck")
		require.Equal(t, []health.Failure{{Kind: "stuck", Event: "2@s", Error: "no such column"}}, item.Failures)
	})
}

func TestAHintSaysHowAListenerAppears(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		s.Listen(listener.Config{Name: "silent", Stream: "s", Store: listener.MemoryStore()}, nil)
		time.Sleep(time.Minute)
		r := check(t, new(health.Checker), s)
		require.Contains(t, r.Hint, "set Report")
		require.Zero(t, r.Problems())
		require.Empty(t, r.Notes)
		require.Empty(t, check(t, &health.Checker{Listeners: []string{"c"}}, s).Hint)
	})
}

func TestAListenerWithPartitionsIsShownOnce(t *testing.T) {
	overTCPOrBoth(t, func(t *testing.T, s *incidents.Scene) {
		cfg := listener.Config{Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Partitions: 4}
		var kills []func()
		for range 2 {
			own := s.Server.Client(t)
			cfg.Store = listener.StreamStore(own, "checkpoint-")
			l, err := listener.New(own, cfg, func(context.Context, eventstore.ResolvedEvent) error { return nil })
			require.NoError(t, err)
			s.Go(func(ctx context.Context) error {
				_ = l.Run(ctx)
				return nil
			})
			kills = append(kills, func() { require.NoError(t, own.Close()) })
		}
		trickle(s, "order-2", 3*time.Second)
		time.Sleep(10 * time.Second)
		throughout(t, s, 90*time.Second, func(r health.Report) {
			require.Equal(t, map[string]string{"orders": "ok"}, verdicts(r, health.Listener))
		})
		for _, kill := range kills {
			kill()
		}
		time.Sleep(2 * time.Minute)
		throughout(t, s, time.Second, func(r health.Report) {
			require.Equal(t, map[string]string{"orders": "stalled!"}, verdicts(r, health.Listener))
		})
	})
}
