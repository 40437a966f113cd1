package saga

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

// mailByCall calls a mailer for each event of a lot with the type T.
func mailByCall[T any](mailer func(ctx context.Context, key string) error) release {
	return func(r *replica) []Rule {
		send := func(ctx context.Context, e typed.Event[T], _ string) (any, error) {
			return mailed{}, mailer(ctx, e.StreamKey())
		}
		return []Rule{Call(r.lots, r.mails, 5*time.Minute, send)}
	}
}

func failsUntil(repaired time.Time) func(context.Context, string) error {
	return func(context.Context, string) error {
		if time.Now().Before(repaired) {
			return errors.New("503")
		}
		return nil
	}
}

// takes returns a provider that needs some time, and counts its calls.
func takes(d time.Duration, calls *atomic.Int64) func(context.Context, string) error {
	return func(ctx context.Context, _ string) error {
		calls.Add(1)
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func TestAnIdleSagaWritesAsMuchAsOneListener(t *testing.T) {
	var ofOne int
	onTCP(t, func(t *testing.T, w *world) {
		l, err := listener.New(w.client, listener.Config{
			Name:   "one",
			Stream: eventstore.AllStreams,
			Where:  eventstore.Category("lot"),
			Store:  listener.StreamStore(w.client, "checkpoint-"),
			Report: true,
		}, func(context.Context, eventstore.ResolvedEvent) error { return nil })
		require.NoError(t, err)
		w.run(l.Run)
		time.Sleep(time.Minute)
		_, ofOne = w.writesDuring(10 * time.Minute)
	})

	calls := both(chargeWhenWon(succeeds), mailByCall[sold](succeeds))
	for _, rules := range []release{calls, both(calls, sellWhenCharged)} {
		onBoth(t, func(t *testing.T, w *world) {
			w.start(rules)
			w.start(rules)
			w.add("lot-1", won{})
			time.Sleep(time.Minute)

			writes, total := w.writesDuring(10 * time.Minute)
			require.LessOrEqual(t, total, ofOne+6, writes) // each timer can fire once more, depending on its phase
		})
	}
}

func TestOneReplicaRunsAllListenersUntilItEnds(t *testing.T) {
	calls := both(chargeWhenWon(succeeds), mailByCall[won](succeeds))
	ends := map[time.Duration]func(*replica){2 * time.Second: (*replica).stop, 18 * time.Second: (*replica).kill}

	for _, rules := range []release{calls, both(calls, sellWhenCharged)} {
		for takeover, end := range ends {
			onBoth(t, func(t *testing.T, w *world) {
				active := w.start(rules).waitIdle()
				standby := w.start(rules)
				time.Sleep(time.Minute)
				for i, l := range standby.Listeners() {
					require.Equal(t, listener.StateWaiting, l.Status().State)
					require.Equal(t, checkpoints.WaitsForLease, l.Status().Problem)
					require.Equal(t, listener.StateFollowing, active.Listeners()[i].Status().State)
					require.Empty(t, active.Listeners()[i].Status().Problem)
				}

				end(active)
				w.add("lot-1", won{})
				time.Sleep(takeover)
				w.requireTypes("payment-1", "charged")
				w.requireTypes("mail-1", "mailed")
			})
		}
	}
}

func TestAProviderThatIsDownStopsNothingElse(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		var slowCalls atomic.Int64
		bank := failsUntil(time.Now().Add(10 * time.Minute))
		rules := both(chargeWhenWon(bank), mailByCall[bid](takes(4*time.Minute, &slowCalls)), sellWhenCharged, expiry)
		active := w.start(rules).waitIdle()
		w.start(rules)

		for i := range 300 {
			w.add(fmt.Sprint("lot-", i), won{})
		}
		w.add("lot-slow", bid{})
		due := w.setDue("1", 2*time.Minute)
		time.Sleep(5 * time.Minute)

		w.add("payment-other", charged{})
		time.Sleep(time.Millisecond)
		w.requireTypes("lot-other", "sold")
		w.requireTypes("mail-slow", "mailed")
		w.requireExpired("1", due)
		require.EqualValues(t, 1, slowCalls.Load())
		require.Contains(t, active.Listeners()[1].Status().Held.String(), "503")

		time.Sleep(8 * time.Minute)
		for i := range 300 {
			w.requireTypes(fmt.Sprint("payment-", i), "charged")
		}
	})
}

func TestAStepThatHandsTheLeaseOverLetsASlowCallFinish(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		var calls atomic.Int64
		rules := both(sellWhenCharged, mailByCall[bid](takes(3*time.Minute, &calls)))
		w.start(rules).waitIdle()
		standby := w.start(rules)
		w.addUnknown("payment-stuck")
		w.add("lot-1", bid{})

		time.Sleep(3*time.Minute + time.Second)
		require.EqualValues(t, 1, calls.Load())
		w.requireTypes("mail-1", "mailed")
		require.Zero(t, standby.Listeners()[0].Status().Failures)

		time.Sleep(90 * time.Second)
		require.Positive(t, standby.Listeners()[0].Status().Failures, "the lease has never moved")
	})
}

func TestACallThatHangsKeepsNeitherTheStepsNorTheLeaseForGood(t *testing.T) {
	onTCP(t, func(_ *testing.T, w *world) {
		rules := both(mailWhen[bid], chargeWhenWon(takes(time.Hour, new(atomic.Int64))))
		r := w.newReplica(events)
		db := &database{Storage: eventsrc.On(r.client)}
		db.isDown.Store(true)
		r.mails = eventsrc.NewStream(db, "mail", events)
		r.declare(Config{}, rules).start()

		w.add("lot-1", won{}, bid{})
		time.Sleep(90 * time.Second)
		db.isDown.Store(false)
		time.Sleep(45 * time.Second)
		w.requireTypes("mail-1", "mailed")

		db.isDown.Store(true)
		w.start(rules)
		w.add("lot-2", bid{})
		time.Sleep(6 * time.Minute)
		w.requireTypes("mail-2", "mailed")
	})
}

func TestAStopLetsACallFinishUnderTheLease(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		var calls atomic.Int64
		rules := chargeWhenWon(takes(4*time.Second, &calls))
		active := w.start(rules).waitIdle()
		standby := w.start(rules)

		w.add("lot-1", won{})
		time.Sleep(time.Millisecond)
		active.stop()
		standby.waitIdle()

		require.EqualValues(t, 1, calls.Load())
		w.requireTypes("payment-1", "charged")
	})
}

func TestACallEndsAtItsTimeoutAndBeforeTheLeaseCanMove(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		ended := make(chan time.Time, 100)
		hangs := func(ctx context.Context, _ string) error {
			<-ctx.Done()
			ended <- time.Now()
			return ctx.Err()
		}
		r := w.start(chargeWhenWon(hangs)).waitIdle()

		calledAt := time.Now()
		w.add("lot-1", won{})
		require.Equal(t, 5*time.Minute, (<-ended).Sub(calledAt))

		time.Sleep(time.Second)
		require.ErrorContains(t, r.Listeners()[0].Status().LastError, "no outcome after its timeout of 5m0s")

		cutAt := time.Now()
		w.srv.Pause()
		const grace = 5 * time.Second // of eventsrc.Stream.Call
		require.LessOrEqual(t, (<-ended).Sub(cutAt), 12*time.Second+grace)
	})
}

func TestCallsOfOneKeyKeepTheirOrderAndOthersRunAtOnce(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		var calls atomic.Int64
		w.newReplica(events).declare(Config{ParallelCalls: 4}, chargeWhenWon(takes(time.Second, &calls))).start().waitIdle()

		w.add("lot-twice", won{}, won{})
		time.Sleep(500 * time.Millisecond)
		require.EqualValues(t, 1, calls.Load())

		for i := range 10 {
			w.add(fmt.Sprint("lot-", i), won{})
		}
		time.Sleep(time.Millisecond)
		require.EqualValues(t, 4, calls.Load())
	})
}

// brokenStore is a store whose leases can fail.
type brokenStore struct {
	listener.Store
	isDown atomic.Bool
}

func (s *brokenStore) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	if s.isDown.Load() {
		return nil, errors.New("connection refused")
	}
	return s.Store.(listener.Leaser).Acquire(ctx, name, owner, ttl)
}

func TestTheListenerOfCallsShowsThatTheStoreGrantsNoLease(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		store := &brokenStore{Store: listener.StreamStore(w.client, "checkpoint-")}
		store.isDown.Store(true)
		r := w.newReplica(events).declare(Config{Store: store}, chargeWhenWon(succeeds)).start()
		time.Sleep(time.Minute)
		require.ErrorContains(t, r.Listeners()[0].Status().LastError, "connection refused")

		store.isDown.Store(false)
		w.add("lot-1", won{})
		r.waitIdle()
		require.Empty(t, r.Listeners()[0].Status().Problem)
	})
}

func TestACallWithoutAnOutcomeSaysWhatToReturn(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		var noEvent any
		r := w.start(func(r *replica) []Rule {
			return []Rule{Call(r.lots, r.mails, time.Minute, func(context.Context, typed.Event[won], string) (any, error) { return noEvent, nil })}
		})
		w.add("lot-1", won{})
		time.Sleep(10 * time.Second)
		require.Contains(t, r.Listeners()[0].Status().Held.String(), "has returned nil as its outcome: return an event")
	})
}
