package saga

import (
	"context"
	"errors"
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

// sellPerBid has no events for a lot that was won without a bid.
func sellPerBid(opts ...Option) release {
	return func(r *replica) []Rule {
		return []Rule{On(r.lots, r.lots, func(c *Step, e typed.Event[won]) {
			c.Update(r.lots, e.StreamKey(), func(l lot) []any { return slices.Repeat([]any{sold{}}, l.Bids) }, opts...)
		})}
	}
}

func TestAStepStartsWhereNewHasRecordedIt(t *testing.T) {
	var ahead atomic.Int64
	clock := eventstoretest.Clock(func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) })

	onBoth(t, func(_ *testing.T, w *world) {
		ahead.Store(int64(time.Hour))
		w.add("lot-before", won{})
		w.declare(mailWhen[won])
		ahead.Store(0)
		w.add("lot-after", won{})

		w.finish(mailWhen[won])
		w.replay()
		w.finish(mailWhen[won])
		w.requireTypes("mail-before", "")
		w.requireTypes("mail-after", "mailed")
	}, clock)
}

func TestACheckpointBeforeTheFirstNewIsContinued(t *testing.T) {
	for at, want := range map[eventstore.Checkpoint]string{eventstore.Start: "won sold", eventstore.End: "won"} {
		onTCP(t, func(_ *testing.T, w *world) {
			w.add("lot-old", won{})
			w.saveCheckpoint("s", at)
			r := w.start(settlement).waitIdle()
			w.add("lot-new", won{})
			r.waitIdle()

			w.requireTypes("lot-old", want)
			w.requireTypes("lot-new", "won sold")
		})
	}
}

func TestEachCommandOfAStepIsStoredOnce(t *testing.T) {
	twoMails := func(r *replica) []Rule {
		return []Rule{On(r.lots, r.mails, func(c *Step, _ typed.Event[won]) {
			c.Append(r.mails, "all", []any{mailed{}})
			c.Append(r.mails, "all", nil)
			c.Append(r.mails, "all", []any{mailed{}})
			c.Append(r.mails, "per stream", []any{mailed{}}, OncePerStream())
		})}
	}

	onBoth(t, func(_ *testing.T, w *world) {
		w.declare(twoMails)
		w.add("lot-1", won{}, won{})
		w.add("lot-2", won{})
		w.finish(twoMails)
		w.replay()
		w.finish(twoMails)

		w.requireTypes("mail-all", "mailed mailed mailed mailed mailed mailed")
		w.requireTypes("mail-per stream", "mailed mailed")
	})
}

func TestADecisionWithoutEventsIsFinal(t *testing.T) {
	repeats := map[string]func(w *world, r *replica){
		"a replay": func(w *world, r *replica) {
			r.stop()
			w.replay()
			w.finish(sellPerBid())
		},
		"a replay under the same lease": func(w *world, r *replica) {
			time.Sleep(2 * time.Second)
			w.replay()
			time.Sleep(time.Minute)
			require.EqualValues(w.t, 2, r.Listeners()[0].Status().Handled)
		},
		"a crash before the checkpoint is saved": func(w *world, r *replica) {
			r.kill()
			next := w.start(sellPerBid()).waitIdle()
			require.EqualValues(w.t, 1, next.Listeners()[0].Status().Handled)
		},
	}

	for name, repeat := range repeats {
		t.Run(name, func(t *testing.T) {
			onBoth(t, func(_ *testing.T, w *world) {
				r := w.start(sellPerBid()).waitIdle()
				w.add("lot-1", won{})
				time.Sleep(time.Millisecond)
				w.add("lot-1", bid{})

				repeat(w, r)
				w.requireTypes("lot-1", "won bid")
			})
		})
	}
}

func TestADecisionWithoutEventsIsFinalForAWholeStreamAndWithoutALease(t *testing.T) {
	onTCP(t, func(_ *testing.T, w *world) {
		rules := sellPerBid(OncePerStream())
		r := w.start(rules).waitIdle()
		w.add("lot-1", won{})
		r.waitIdle()
		w.add("lot-1", bid{}, won{})
		r.waitIdle()
		w.requireTypes("lot-1", "won bid won")
	})

	onTCP(t, func(t *testing.T, w *world) {
		start := func() *replica {
			return w.newReplica(events).declare(Config{Store: listener.MemoryStore()}, sellPerBid()).start().waitIdle()
		}
		quick, slow := start(), start()
		_, err := slow.Listeners()[0].Pause(t.Context())
		require.NoError(t, err)

		w.add("lot-1", won{})
		quick.waitIdle()
		w.add("lot-1", bid{})
		require.NoError(t, slow.Listeners()[0].Resume(t.Context()))
		slow.waitIdle()
		w.requireTypes("lot-1", "won bid")
	})
}

func TestACommandToACachedAggregateNeedsNoRead(t *testing.T) {
	sellOneLot := func(r *replica) []Rule {
		return []Rule{On(r.payments, r.lots, func(c *Step, _ typed.Event[charged]) { c.Update(r.lots, "1", lot.sell) })}
	}

	onTCP(t, func(t *testing.T, w *world) {
		w.start(sellOneLot).waitIdle()
		reads := w.countRequests(messages.ReadEvent, messages.ReadStreamEventsForward, messages.ReadStreamEventsBackward)
		w.add("payment-1", slices.Repeat([]any{charged{}}, 200)...)
		time.Sleep(100 * time.Millisecond)

		require.Less(t, reads.Load(), int64(10))
		require.Len(t, w.read("lot-1"), 200)
	})
}

// database is a storage that can be down.
type database struct {
	eventsrc.Storage
	isDown atomic.Bool
}

func (d *database) Append(
	ctx context.Context, stream string, v eventstore.ExpectedVersion, e []eventstore.EventData,
) (eventstore.WriteResult, error) {
	if d.isDown.Load() {
		return eventstore.WriteResult{}, errors.New("connection refused")
	}
	return d.Storage.Append(ctx, stream, v, e)
}

func TestStepsKeepTheirOrderThroughAnOutageOfTheirTarget(t *testing.T) {
	onBoth(t, func(_ *testing.T, w *world) {
		r := w.newReplica(events)
		db := &database{Storage: eventsrc.On(r.client)}
		r.mails = eventsrc.NewStream(db, "mail", events)
		r.declare(Config{}, func(r *replica) []Rule {
			return []Rule{
				On(r.lots, r.mails, func(c *Step, _ typed.Event[won]) { c.Append(r.mails, "all", []any{won{}}) }),
				On(r.payments, r.mails, func(c *Step, _ typed.Event[charged]) { c.Append(r.mails, "all", []any{charged{}}) }),
			}
		}).start()

		db.isDown.Store(true)
		w.add("lot-1", won{})
		time.Sleep(10 * time.Second)
		db.isDown.Store(false)
		w.add("payment-2", charged{})

		r.waitIdle()
		w.requireTypes("mail-all", "won charged")
	})
}

func TestACommandToADeletedAggregateIsDroppedWithAWarning(t *testing.T) {
	rules := both(sellWhenCharged, mailWhen[won])
	onBoth(t, func(t *testing.T, w *world) {
		r := w.declare(rules)
		w.add("lot-1", bid{})
		require.NoError(t, r.lots.Delete(t.Context(), "1", func(eventsrc.State[lot]) ([]any, error) { return nil, nil }))
		w.add("mail-2", mailed{})
		_, err := w.client.HardDelete(t.Context(), "mail-2", eventstore.Any)
		require.NoError(t, err)

		w.add("payment-1", charged{})
		w.add("lot-2", won{})
		w.add("lot-3", won{})
		w.finish(rules)

		w.requireTypes("mail-3", "mailed")
		require.Equal(t, slices.Repeat([]string{"a saga drops a command, because its target was deleted"}, 2), w.log.all())
	})
}

func TestAMistakeInAStepStopsItWithAReason(t *testing.T) {
	for want, list := range map[string]func(r *replica, c *Step){
		`has a command for "mail": declare another step`: func(r *replica, c *Step) { c.Append(r.mails, "1", []any{mailed{}}) },
		"has a command whose target is nil":              func(_ *replica, c *Step) { c.Update(nil, "1", lot.sell) },
		"the key is empty":                               func(r *replica, c *Step) { c.Update(r.lots, "", lot.sell) },
		"after its function returned": func(r *replica, c *Step) {
			c.Update(r.lots, "1", func(lot) []any {
				c.Update(r.lots, "2", lot.sell)
				return nil
			})
		},
	} {
		onTCP(t, func(t *testing.T, w *world) {
			r := w.start(func(r *replica) []Rule {
				return []Rule{On(r.lots, r.lots, func(c *Step, _ typed.Event[won]) { list(r, c) })}
			})
			w.add("lot-1", won{})
			time.Sleep(5 * time.Second)

			status := r.Listeners()[0].Status()
			require.Equal(t, "0@lot-1", status.Stuck)
			require.ErrorContains(t, status.LastError, want)
		})
	}
}

func TestAnUnknownTypeWaitsForAReleaseThatKnowsIt(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.addUnknown("lot-before")
		w.start(mailWhen[won])
		time.Sleep(time.Second)
		w.addUnknown("lot-1")
		w.add("lot-2", won{})
		time.Sleep(time.Minute)
		w.requireTypes("mail-2", "")

		next := typed.NewRegistry[any](append(slices.Clone(typesButWon), typed.JSON("won", typed.FormerName[won]("unknown")))...)
		w.newReplica(next).declare(Config{}, mailWhen[won]).start().waitIdle()
		w.requireTypes("mail-1", "mailed")
		w.requireTypes("mail-2", "mailed")
		require.Empty(t, w.read("mail-before"))
	})
}

func TestAStepGetsAnEventThatTheRegistryReplaces(t *testing.T) {
	onTCP(t, func(_ *testing.T, w *world) {
		w.declare(mailWhen[won])
		w.add("lot-1", bid{})

		corrected := events.Replace("lot-1", w.read("lot-1")[0].ID, won{})
		w.newReplica(corrected).declare(Config{}, mailWhen[won]).start().waitIdle()
		w.requireTypes("mail-1", "mailed")
	})
}

func TestReplayFailedRunsASkippedStepButNoLaterOne(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.newReplica(events)
		db := &database{Storage: eventsrc.On(r.client)}
		db.isDown.Store(true)
		r.mails = eventsrc.NewStream(db, "mail", events)
		cfg := Config{OnFailure: listener.RetryThenSkip(1)}
		r.declare(cfg, mailWhen[won]).start()

		w.add("lot-1", won{})
		r.waitIdle()
		r.stop()

		r = w.newReplica(events).declare(cfg, both(mailWhen[won], chargeAs(""))).start().waitIdle()
		handled, err := r.Listeners()[0].ReplayFailed(t.Context())
		require.NoError(t, err)
		require.Equal(t, 1, handled)
		w.requireTypes("mail-1", "mailed")
		w.requireTypes("payment-1", "")
	})
}

func TestCommandsToKeysOfOneStreamHaveTheirOwnIDs(t *testing.T) {
	rules := func(r *replica) []Rule {
		byName := eventsrc.NewView(r.mails, eventsrc.ViewConfig[any, lot]{
			Evolve:    r.evolve,
			StreamKey: func(string) string { return "all" },
			Keys:      func(typed.Event[any]) []string { return []string{"0"} },
		})
		return []Rule{On(r.lots, byName, func(c *Step, _ typed.Event[won]) {
			for i := range 2 {
				c.Update(byName, fmt.Sprint(i), lot.sell)
			}
			c.Append(r.mails, "all", []any{mailed{}})
		})}
	}

	onTCP(t, func(_ *testing.T, w *world) {
		r := w.start(rules)
		w.add("lot-1", won{})
		r.waitIdle()
		w.requireTypes("mail-all", "sold sold mailed")
	})
}

func TestARequestCannotUseTheIDOfACommand(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.start(mailWhen[won])
		w.add("lot-1", won{})
		r.waitIdle()

		id := requestIDOf(t, w.read("mail-1")[0])
		_, err := r.mails.Save(t.Context(), "2", r.mails.Insert(bid{}).With(eventsrc.RequestID(id)))
		require.ErrorIs(t, err, eventstore.ErrArgument)
		w.requireTypes("mail-2", "")
	})
}

func requestIDOf(t *testing.T, e *eventstore.Event) (id string) {
	t.Helper()
	isPresent, err := typed.Metadata(eventstore.ResolvedEvent{Event: e}, "eventsrcRequest", &id)
	require.NoError(t, err)
	require.True(t, isPresent)
	return id
}

func TestATargetThatHasLostEventsStopsTheStepWithAdvice(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.add("mail-1", mailed{}, mailed{})
		require.NoError(t, w.client.TruncateBefore(t.Context(), "mail-1", 1))
		r := w.start(mailWhen[won])
		w.add("lot-1", won{})
		time.Sleep(5 * time.Second)

		require.ErrorContains(t, r.Listeners()[0].Status().LastError, `events were deleted from "mail-1", so the saga cannot tell`)
	})
}
