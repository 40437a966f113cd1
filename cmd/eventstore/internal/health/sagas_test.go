package health_test

import (
	"context"
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/health"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/testsaga"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/saga"
)

// The names of the parts of the saga.
const (
	sagaSteps    = "sale"
	sagaCalls    = "sale/to-payment"
	sagaDeadline = "sale/lot/due"
)

// sagaScene is a server on which replicas run a saga.
type sagaScene struct {
	*incidents.Scene
	testsaga.Faults

	t        *testing.T
	store    listener.Store // nil for the default StreamStore
	hasSteps bool
}

// withEachSaga calls f for a saga with and without steps, with its checkpoints on the server and elsewhere.
func withEachSaga(t *testing.T, f func(*testing.T, *sagaScene)) {
	t.Helper()
	for name, c := range map[string]struct{ hasSteps, hasDatabase bool }{
		"steps in a stream store":      {hasSteps: true},
		"steps in a database":          {hasSteps: true, hasDatabase: true},
		"only calls in a stream store": {},
		"only calls in a database":     {hasDatabase: true},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, incidents.Options{GRPC: c.hasDatabase}, func(t *testing.T, scene *incidents.Scene) {
				s := &sagaScene{Scene: scene, t: t, hasSteps: c.hasSteps}
				if c.hasDatabase {
					s.store = newDatabase(t)
				}
				f(t, s)
			})
		})
	}
}

// withOneSaga calls f for a saga with steps and the default store.
func withOneSaga(t *testing.T, f func(*testing.T, *sagaScene)) {
	t.Helper()
	inBubble(t, incidents.Options{}, func(t *testing.T, scene *incidents.Scene) {
		f(t, &sagaScene{Scene: scene, t: t, hasSteps: true})
	})
}

// start returns when a replica has had the time for its first reports. After kill, it can write nothing to the server.
func (s *sagaScene) start() (stop, kill func()) {
	s.t.Helper()
	client := s.Server.Client(s.t)
	house := testsaga.New(client, &s.Faults)
	rules := []saga.Rule{house.Charge(), house.Close()}
	if s.hasSteps {
		rules = append(rules, house.Sell())
	}

	replica, err := saga.New(s.t.Context(), client, saga.Config{Name: sagaSteps, Store: s.store}, rules...)
	require.NoError(s.t, err)
	stop = s.Go(func(ctx context.Context) error {
		_ = replica.Run(ctx) // it fails after a kill
		return nil
	})
	time.Sleep(3 * time.Second)
	return stop, func() { require.NoError(s.t, client.Close()) }
}

func (s *sagaScene) add(key string, events ...any) {
	s.t.Helper()
	require.NoError(s.t, testsaga.New(s.Client, &s.Faults).Add(s.t.Context(), key, events...))
}

// work gives each rule an event, and ends with events that no rule picks.
func (s *sagaScene) work() {
	s.add("1", testsaga.Opened{Ends: time.Now().Add(time.Second)}, testsaga.Won{})
	time.Sleep(5 * time.Second)
	s.add("2", testsaga.Opened{Ends: time.Now().Add(time.Hour)})
	time.Sleep(3 * time.Second)
}

// want returns the verdicts of the parts of the saga. With a database, a listener that only holds the lease is not shown.
func (s *sagaScene) want(steps, calls, deadline string) map[string]string {
	all := map[string]string{sagaCalls: calls, sagaDeadline: deadline}
	if s.hasSteps || s.store == nil {
		all[sagaSteps] = steps
	}
	return all
}

func (s *sagaScene) requireVerdicts(r health.Report, steps, calls, deadline string) {
	s.t.Helper()
	all := verdicts(r, health.Listener)
	maps.Copy(all, verdicts(r, health.Deadline))
	require.Equal(s.t, s.want(steps, calls, deadline), all)
	require.False(s.t, r.Incomplete)

	listed := 0
	for i := range r.Items {
		if r.Items[i].CheckpointStream != "" {
			listed++
		}
	}
	require.Len(s.t, all, listed, "each part is listed once")
}

func (s *sagaScene) check() health.Report { return check(s.t, new(health.Checker), s.Scene) }

func (s *sagaScene) requireHealthFor(d time.Duration) {
	s.t.Helper()
	throughout(s.t, s.Scene, d, func(r health.Report) {
		s.requireVerdicts(r, "ok", "ok", "ok")
		require.Empty(s.t, r.Notes)
	})
}

func TestAHealthySagaWithAStandbyIsNoProblem(t *testing.T) {
	withEachSaga(t, func(t *testing.T, s *sagaScene) {
		s.add("past", testsaga.Won{})
		stopFirst, _ := s.start()
		s.start()
		s.requireHealthFor(70 * time.Second)

		s.work()
		s.requireHealthFor(100 * time.Second)
		require.Equal(t, &checkpoints.Deadlines{Open: 1}, itemOf(t, s.check(), sagaDeadline).Deadlines)

		stopFirst()
		time.Sleep(15 * time.Second)
		s.requireHealthFor(70 * time.Second)
	})
}

func TestASagaIsNoProblemAfterATakeoverFromAKilledReplica(t *testing.T) {
	withEachSaga(t, func(_ *testing.T, s *sagaScene) {
		_, kill := s.start()
		s.start()
		s.work()
		kill()
		time.Sleep(20 * time.Second)
		s.requireHealthFor(70 * time.Second)
	})
}

func TestAFailingCallShowsWithinSeconds(t *testing.T) {
	withEachSaga(t, func(t *testing.T, s *sagaScene) {
		s.start()
		s.start()
		time.Sleep(time.Minute)

		s.BankIsDown.Store(true)
		s.add("7", testsaga.Won{})
		time.Sleep(5 * time.Second)
		throughout(t, s.Scene, 90*time.Second, func(r health.Report) {
			s.requireVerdicts(r, "ok", "held!", "ok")
			require.Contains(t, itemOf(t, r, sagaCalls).CauseLines()[0], "the bank is down")
		})

		s.BankIsDown.Store(false)
		time.Sleep(70 * time.Second)
		s.requireHealthFor(time.Second)
	})
}

// The listener of the steps hands the lease over about once a minute, which must not make the calls look stopped.
func TestAFailingStepIsTheOnlyProblemOfItsSaga(t *testing.T) {
	withOneSaga(t, func(t *testing.T, s *sagaScene) {
		s.start()
		s.start()
		s.SellPanics.Store(true)
		s.add("7", testsaga.Won{})
		time.Sleep(70 * time.Second)
		throughout(t, s.Scene, 2*time.Minute, func(r health.Report) { s.requireVerdicts(r, "stalled!", "ok", "ok") })
	})
}

func TestCallsSayWhyTheirSagaHasNoLease(t *testing.T) {
	withOneSaga(t, func(t *testing.T, s *sagaScene) {
		db := newDatabase(t)
		s.store = db
		s.hasSteps = false
		s.start()

		db.isDown.Store(true)
		time.Sleep(20 * time.Second)
		s.add("7", testsaga.Won{})
		time.Sleep(61 * time.Second)
		r := s.check()
		s.requireVerdicts(r, "", "stalled!", "ok")
		require.Contains(t, itemOf(t, r, sagaCalls).CauseLines()[0], "connection refused")
	})
}

func TestASagaThatWasStopped(t *testing.T) {
	withEachSaga(t, func(t *testing.T, s *sagaScene) {
		stop, _ := s.start()
		s.work()
		stop()
		s.requireVerdicts(s.check(), "stopped", "stopped", "ok")

		time.Sleep(61 * time.Second)
		s.requireVerdicts(s.check(), "stopped", "stopped", "stopped!")

		s.add("7", testsaga.Won{})
		r := s.check()
		s.requireVerdicts(r, "stopped", "stopped!", "stopped!")
		require.Contains(t, itemOf(t, r, sagaCalls).Detail, "It exited")

		s.start()
		s.requireHealthFor(time.Second)
	})
}

func TestASagaWhoseReplicasWereKilled(t *testing.T) {
	withEachSaga(t, func(t *testing.T, s *sagaScene) {
		_, kill := s.start()
		s.work()
		time.Sleep(40 * time.Second)
		kill()
		time.Sleep(16 * time.Second)

		// Only a StreamStore shows that the lease has expired.
		idle, waitedFor := "stopped", "stopped!"
		if s.store != nil {
			idle = "ok"
			waitedFor = "stalled!"
		}
		s.requireVerdicts(s.check(), idle, idle, "ok")

		s.add("7", testsaga.Won{})
		require.Equal(t, s.store == nil, itemOf(t, s.check(), sagaCalls).Problem)

		time.Sleep(61 * time.Second)
		r := s.check()
		s.requireVerdicts(r, idle, waitedFor, "stopped!")
		require.Contains(t, itemOf(t, r, sagaCalls).Detail, "make sure that it is running")
		require.Contains(t, itemOf(t, r, sagaDeadline).Detail, "with 1 open")
	})
}

func TestAnOverdueDeadlineIsAProblemUntilItIsDecided(t *testing.T) {
	withOneSaga(t, func(t *testing.T, s *sagaScene) {
		s.start()
		s.ClosePanics.Store(true)
		s.add("7", testsaga.Opened{Ends: time.Now().Add(time.Second)})
		s.add("8", testsaga.Opened{Ends: time.Now().Add(time.Hour)})
		time.Sleep(5 * time.Second)

		r := s.check()
		s.requireVerdicts(r, "ok", "ok", "overdue!")
		item := itemOf(t, r, sagaDeadline)
		require.Equal(t, &checkpoints.Deadlines{Open: 2, Overdue: 1, Failing: 1}, item.Deadlines)
		require.Regexp(t, "^error: lot-7: .*cannot close", item.CauseLines()[0])

		s.ClosePanics.Store(false)
		time.Sleep(10 * time.Second)
		s.requireHealthFor(time.Second)
	})
}

func TestADeadlineIsOverdueWithoutAnError(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		s.Report(sagaDeadline, incidents.Object{"stream": "$all", "deadlines": incidents.Object{"open": 9, "overdue": 2}})
		require.Equal(t, map[string]string{sagaDeadline: "overdue!"}, verdicts(check(t, new(health.Checker), s), health.Deadline))
	})
}

func TestThePartsOfASagaCanBeNamed(t *testing.T) {
	withOneSaga(t, func(t *testing.T, s *sagaScene) {
		s.start()
		s.work()
		time.Sleep(time.Minute)

		streams := []string{"checkpoint-" + sagaSteps, "checkpoint-" + sagaCalls, "listener_report-" + sagaCalls, "listener_report-" + sagaDeadline}
		s.requireVerdicts(check(t, &health.Checker{Listeners: streams}, s.Scene), "ok", "ok", "ok")
		for _, stream := range streams {
			r, err := new(health.Checker).CheckListener(t.Context(), serverOf(s.Client, s.Admin), stream)
			require.NoError(t, err)
			require.Equal(t, health.OK, r.Verdict, stream)
			require.Equal(t, r.Name != sagaSteps, r.IsReport, stream)
		}
	})
}

func TestTheOldLeaseOfASagaDoesNotCountOnceItsStoreHasMoved(t *testing.T) {
	withOneSaga(t, func(t *testing.T, s *sagaScene) {
		stop, _ := s.start()
		stop()

		s.store = newDatabase(t)
		s.start()
		s.requireHealthFor(time.Second)
	})
}

// A listener has no report during its first seconds, or if its user may not write one.
func TestCallsWithoutAReportDoNotLookStopped(t *testing.T) {
	withOneSaga(t, func(t *testing.T, s *sagaScene) {
		s.start()
		s.work()
		time.Sleep(time.Minute)

		_, err := s.Client.Delete(t.Context(), "listener_report-"+sagaCalls, eventstore.Any)
		require.NoError(t, err)
		item := itemOf(t, s.check(), sagaCalls)
		require.Equal(t, "checkpoint-"+sagaCalls, item.CheckpointStream)
		require.NotEqual(t, health.Stopped, item.Verdict)
		require.False(t, item.Problem, item.Detail)
	})
}
