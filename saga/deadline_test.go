package saga

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/typed"
)

func TestADeadlineFollowsTheState(t *testing.T) {
	onBoth(t, func(t *testing.T, w *world) {
		existing := w.setDue("existing", time.Minute)
		r := w.start(expiry)
		w.start(expiry)
		for _, key := range []string{"extended", "shortened", "canceled", "deleted", "soft"} {
			w.setDue(key, time.Minute)
		}
		again := w.setDue("again", 5*time.Second+time.Microsecond)
		far := w.setDue("far", 5*window)
		time.Sleep(10 * time.Second)
		require.Equal(t, Status{Open: 7}, r.Status())

		extended, shortened := w.setDue("extended", 2*time.Minute), w.setDue("shortened", time.Second)
		w.add("lot-canceled", set{})
		require.NoError(t, r.lots.Delete(t.Context(), "deleted", func(eventsrc.State[lot]) ([]any, error) { return nil, nil }))
		_, err := w.client.Delete(t.Context(), "lot-soft", eventstore.Any)
		require.NoError(t, err)
		w.add("lot-", set{time.Now()}) // no aggregate has this stream

		setAgain := time.Now()
		w.add("lot-again", set{}, set{again})
		time.Sleep(5 * window)

		require.Equal(t, Status{}, r.Status())
		w.requireExpired("existing", existing)
		w.requireExpired("extended", extended)
		w.requireExpired("shortened", shortened)
		w.requireExpired("again", again, setAgain)
		w.requireExpired("far", far)
		for _, key := range []string{"canceled", "deleted", "soft", ""} {
			w.requireExpired(key)
		}
	})
}

func TestTheZeroTimeWithAGracePeriodMeansNever(t *testing.T) {
	onTCP(t, func(_ *testing.T, w *world) {
		w.add("lot-1", bid{})
		w.finish(expireAt(func(l lot) time.Time { return l.Due.Add(time.Hour) }))
		w.requireExpired("1")
	})
}

func TestADecisionWithoutEventsRestsUntilTheNextEvent(t *testing.T) {
	onBoth(t, func(t *testing.T, w *world) {
		var decisions atomic.Int64
		rules := func(r *replica) []Rule {
			return []Rule{Deadline(r.lots, "due", lot.due, func(l lot, _ time.Time) []any {
				decisions.Add(1)
				return slices.Repeat([]any{expired{}}, l.Bids)
			})}
		}

		r := w.start(rules)
		w.setDue("1", time.Second)
		time.Sleep(time.Minute)
		r.stop()
		r = w.start(rules)
		time.Sleep(2 * window)
		require.EqualValues(t, 1, decisions.Load())
		require.Equal(t, Status{}, r.Status())

		bidAt := time.Now()
		w.add("lot-1", bid{})
		r.waitIdle()
		w.requireExpired("1", bidAt)
	})
}

func TestADeadlineIsOnTimeAfterAKillAndWithLatency(t *testing.T) {
	onTCP(t, func(_ *testing.T, w *world) {
		w.srv.Intercept(func(*eventstoretest.Frame) eventstoretest.Fault { return eventstoretest.Delay(time.Millisecond) })
		rules := both(sellWhenCharged, expiry)
		active := w.start(rules).waitIdle()
		w.start(rules)

		before := w.setDue("before", 3*time.Second)
		time.Sleep(time.Second)
		active.kill()
		after := w.setDue("after", 3*time.Second)

		time.Sleep(5 * time.Second)
		w.requireExpired("before", before)
		w.requireExpired("after", after)
	})
}

func TestADeadlineWaitsForTheSlowerClock(t *testing.T) {
	for _, skew := range []time.Duration{-time.Minute, -3 * time.Millisecond, time.Minute} {
		onBoth(t, func(_ *testing.T, w *world) {
			w.start(expiry)
			due := w.setDue("1", 5*time.Second)
			time.Sleep(2 * time.Minute)
			w.requireExpired("1", due.Add(max(0, skew))) // by the clock of the server
		}, eventstoretest.Clock(func() time.Time { return time.Now().Add(skew) }))
	}
}

func TestADeadlineWaitsOnlyForTheStepsOfItsAggregate(t *testing.T) {
	onBoth(t, func(t *testing.T, w *world) {
		rules := both(sellWhenCharged, expiry)
		active := w.start(rules).waitIdle()
		standby := w.start(rules)
		w.setDue("paid", 3*time.Second)
		other := w.setDue("other", 3*time.Second)
		w.setDue("done", 3*time.Second)
		time.Sleep(2 * time.Second)

		w.add("payment-done", charged{}) // its checkpoint is not saved
		time.Sleep(time.Millisecond)
		active.kill()
		w.add("payment-paid", charged{})
		time.Sleep(5 * time.Second)

		status := standby.Status()
		require.Equal(t, []int{1, 1, 1}, []int{status.Open, status.Overdue, len(status.Failing)})
		require.ErrorContains(t, status.Failing["due/lot-paid"], "it waits for the step of 0@payment-paid")
		w.requireExpired("other", other)

		standby.waitIdle()
		w.requireTypes("lot-paid", "set sold")
	})
}

func TestADeadlineSoonFollowsACommandWithoutEvents(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.start(both(sellPerBid(), expiry)).waitIdle()
		_, err := r.Listeners()[0].Pause(t.Context())
		require.NoError(t, err)
		w.add("lot-1", won{}, set{time.Now().Add(time.Second)})
		time.Sleep(25 * time.Second)
		w.requireTypes("lot-1", "won set")

		require.NoError(t, r.Listeners()[0].Resume(t.Context()))
		time.Sleep(1100 * time.Millisecond)
		w.requireTypes("lot-1", "won set expired")
	})
}

func TestADeadlineDoesNotWaitForALaterEvent(t *testing.T) {
	onTCP(t, func(_ *testing.T, w *world) {
		rules := both(sellWhenCharged, expiry)
		w.declare(rules)
		w.addUnknown("payment-stuck")
		w.setDue("1", time.Second)
		time.Sleep(time.Minute)
		w.add("payment-1", charged{})

		w.start(rules)
		time.Sleep(time.Second)
		w.requireTypes("lot-1", "set expired")
	})
}

func TestADeadlineWaitsForAHeldStep(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.newReplica(events).declare(Config{OnFailure: listener.RetryThenHold(1)}, both(sellWhenCharged, expiry)).start()
		w.setDue("held", 10*time.Second)
		other := w.setDue("other", 10*time.Second)
		w.addUnknown("payment-held")
		time.Sleep(time.Minute)

		require.ErrorContains(t, r.Status().Failing["due/lot-held"], "0@payment-held")
		w.requireExpired("other", other)
	})
}

func TestDeadlinesWaitForStepsThatAreTooFarBehind(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.start(both(sellWhenCharged, expiry))
		w.addUnknown("payment-stuck")
		w.add("payment-many", slices.Repeat([]any{charged{}}, maxBacklog)...)
		w.setDue("1", time.Second)
		time.Sleep(5 * time.Second)

		require.ErrorContains(t, r.Status().Failing["due/lot-1"], "more than 10000 commands ahead")
	})
}

func TestAggregatesThatFailStarveNoOtherAndAreReported(t *testing.T) {
	onBoth(t, func(t *testing.T, w *world) {
		rules := func(r *replica) []Rule {
			due := func(l lot) time.Time {
				if l.Bids == 1 {
					panic("in due")
				}
				return l.Due
			}
			return []Rule{Deadline(r.lots, "due", due, func(l lot, now time.Time) []any {
				if l.Bids == 2 {
					panic("in decide")
				}
				return l.expire(now)
			})}
		}

		r := w.start(rules)
		for i := range 50 {
			w.addUnknown(fmt.Sprint("lot-unknown", i))
		}
		w.add("lot-due", bid{})
		w.add("lot-decide", bid{}, bid{}, set{time.Now()})
		good := w.setDue("good", 5*time.Second)
		time.Sleep(time.Minute)
		w.requireExpired("good", good)

		r.stop()
		r = w.start(rules)
		time.Sleep(5 * time.Second)
		status := r.Status()
		require.Equal(t, []int{52, 52, 52}, []int{status.Open, status.Overdue, len(status.Failing)})
		require.ErrorContains(t, status.Failing["due/lot-due"], "in due")
		require.ErrorContains(t, status.Failing["due/lot-decide"], "in decide")
		require.ErrorIs(t, status.Failing["due/lot-unknown0"], typed.ErrUnknownType)
		require.Contains(t, w.log.all(), "deadlines are overdue")

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorContains(t, r.WaitIdle(ctx), "is due")
	})
}

func TestAnAggregateThatHasLostEventsIsNotDecided(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		start := func() *replica {
			r := w.newReplica(events)
			stream := eventsrc.NewStream(eventsrc.On(r.client), "lot", events)
			r.lots = eventsrc.NewView(stream, eventsrc.ViewConfig[any, lot]{Evolve: r.evolve, AllowTruncated: true})
			return r.declare(Config{}, expiry).start()
		}

		r := start()
		due := w.setDue("1", 0)
		r.waitIdle().stop()
		w.add("lot-1", set{due})
		require.NoError(t, w.client.TruncateBefore(t.Context(), "lot-1", 2))

		r = start()
		time.Sleep(time.Minute)
		require.ErrorIs(t, r.Status().Failing["due/lot-1"], eventsrc.ErrTruncated)
		w.requireTypes("lot-1", "set")
	})
}

func TestASecondDecisionForTheSameTimeIsLogged(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.setDue("1", 0)
		w.finish(func(r *replica) []Rule {
			return []Rule{Deadline(r.lots, "due", lot.due, func(l lot, _ time.Time) []any {
				if l.Bids == 0 {
					return []any{bid{}}
				}
				return []any{expired{}}
			})}
		})

		w.requireTypes("lot-1", "set bid")
		require.Equal(t, []string{"a deadline has a second decision for the same time, which will not run"}, w.log.all())
	})
}

func TestTwoDeadlinesWithTheSameTimeBothRun(t *testing.T) {
	onTCP(t, func(_ *testing.T, w *world) {
		w.setDue("1", 0)
		w.finish(both(expiry, func(r *replica) []Rule { return []Rule{Deadline(r.lots, "other", lot.due, lot.expire)} }))
		w.requireTypes("lot-1", "set expired expired")
	})
}

func TestABusyAggregateDoesNotDelayItsDeadline(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.start(expiry).waitIdle()
		due := w.setDue("1", time.Second)
		w.srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEventsCompleted {
				return eventstoretest.Delay(2 * time.Millisecond)
			}
			return eventstoretest.Pass
		})

		for time.Now().Before(due.Add(time.Second)) {
			_, err := r.lots.Update(t.Context(), "1", func(lot) ([]any, error) { return []any{bid{}}, nil })
			require.NoError(t, err)
		}
		w.requireExpired("1", due)
	})
}

// recurring sets the next time with the second event of each decision.
func recurring(r *replica) []Rule {
	return []Rule{Deadline(r.lots, "due", lot.due, func(l lot, _ time.Time) []any {
		return []any{expired{}, set{l.Due.Add(time.Minute)}}
	})}
}

// bytesRead counts the bytes of the replies to reads of streams from now on.
func (w *world) bytesRead() *atomic.Int64 {
	count := new(atomic.Int64)
	w.srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.ReadStreamEventsForwardCompleted {
			count.Add(int64(len(f.Body)))
		}
		return eventstoretest.Pass
	})
	return count
}

func TestTheCostOfADeadlineDoesNotGrowWithTheStream(t *testing.T) {
	// Each case returns the replica whose work is measured from then on.
	cases := map[string]func(w *world, start func(release) *replica) *replica{
		"recurring": func(_ *world, start func(release) *replica) *replica {
			r := start(recurring)
			time.Sleep(90 * time.Second)
			return r
		},
		"recurring after a restart": func(_ *world, start func(release) *replica) *replica {
			r := start(recurring)
			time.Sleep(90 * time.Second)
			r.stop()
			return start(recurring)
		},
		"decided, with further events": func(_ *world, start func(release) *replica) *replica {
			return start(expiry).waitIdle()
		},
	}

	for name, prepare := range cases {
		measure := func(length int) (evolved, read int64) {
			onTCP(t, func(_ *testing.T, w *world) {
				start := func(rules release) *replica {
					r := w.newReplica(events)
					stream := eventsrc.NewStream(eventsrc.On(r.client), "lot", events)
					r.lots = eventsrc.NewView(stream, eventsrc.ViewConfig[any, lot]{Evolve: r.evolve, Snapshots: eventsrc.SnapshotsOn(r.client)})
					return r.declare(Config{}, rules).start()
				}
				w.add("lot-1", slices.Repeat([]any{bid{}}, length)...)
				w.setDue("1", 0)

				r := prepare(w, start)
				r.evolved.Store(0)
				bytes := w.bytesRead()
				for range 10 {
					w.add("lot-1", bid{}, bid{})
					time.Sleep(time.Minute)
				}
				evolved, read = r.evolved.Load(), bytes.Load()
			})
			return evolved, read
		}

		evolvedOfShort, readOfShort := measure(1000)
		evolvedOfLong, readOfLong := measure(10_000)
		require.Less(t, evolvedOfLong, int64(200), name)
		require.InEpsilon(t, evolvedOfShort, evolvedOfLong, 0.2, name)
		require.InEpsilon(t, readOfShort, readOfLong, 0.2, name)
	}
}

func TestADecisionIsFoundFarBackInALongStream(t *testing.T) {
	for _, distance := range []int{0, 15, 16, 47, 48, 1500} {
		onTCP(t, func(_ *testing.T, w *world) {
			w.add("lot-1", slices.Repeat([]any{bid{}}, 600)...)
			due := w.setDue("1", 0)
			w.finish(expiry)
			if distance > 0 {
				w.add("lot-1", slices.Repeat([]any{bid{}}, distance)...)
			}

			w.finish(expireAt(func(l lot) time.Time { return l.Due.Add(-time.Hour) }))
			w.requireExpired("1", due)
		})
	}
}

func TestAnEpochDeletesNoEventOfAnAggregateWithADeadline(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.newReplica(events)
		stream := eventsrc.NewStream(eventsrc.On(r.client), "lot", events)
		r.lots = eventsrc.NewView(stream, eventsrc.ViewConfig[any, lot]{Evolve: r.evolve, Snapshots: eventsrc.SnapshotsOn(r.client)})
		r.declare(Config{}, expiry).start()
		w.setDue("1", 0)
		r.waitIdle()
		w.add("lot-1", bid{})

		first, err := r.lots.Epoch(t.Context(), "1")
		require.NoError(t, err)
		require.Zero(t, first)
		w.requireTypes("lot-1", "set expired bid")
	})
}
