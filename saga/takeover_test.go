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
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/typed"
)

// chargeAs is a step whose key differs between releases, so that each repeat under another release shows.
func chargeAs(prefix string) release {
	return func(r *replica) []Rule {
		return []Rule{On(r.lots, r.payments, func(c *Step, e typed.Event[won]) {
			c.Append(r.payments, prefix+e.StreamKey(), []any{charged{}})
		})}
	}
}

func (w *world) win(key string) {
	w.t.Helper()
	w.add("lot-"+key, won{})
	time.Sleep(5 * time.Second)
}

func TestAnAddedRuleMissesNothingAndTheOthersRepeatNothing(t *testing.T) {
	for name, added := range map[string]release{"step": mailWhen[won], "call": mailByCall[won](succeeds)} {
		t.Run(name, func(t *testing.T) {
			onBoth(t, func(t *testing.T, w *world) {
				before, after := chargeAs("old "), both(chargeAs("new "), added)

				old := w.start(before)
				w.win("before")
				next := w.start(after)
				w.win("rollout")
				old.stop()
				w.win("new")
				next.stop()

				old = w.start(before)
				w.win("rollback")
				old.stop()
				startedAt := time.Now()
				w.finish(after)
				require.Less(t, time.Since(startedAt), time.Second)

				w.requireTypes("mail-before", "")
				for _, key := range []string{"rollout", "new", "rollback"} {
					w.requireTypes("mail-"+key, "mailed")
				}
				for _, key := range []string{"before", "rollout", "rollback"} {
					w.requireTypes("payment-old "+key, "charged")
					w.requireTypes("payment-new "+key, "")
				}

				// A replay that the program asks for reaches all steps again.
				w.replay()
				w.finish(after)
				w.requireTypes("payment-new rollback", "charged")
				w.requireTypes("mail-before", "")
			})
		})
	}
}

func TestAStepForAnotherCategoryMissesNothing(t *testing.T) {
	onBoth(t, func(_ *testing.T, w *world) {
		old := w.start(mailWhen[won]).waitIdle()
		w.declare(both(mailWhen[won], sellWhenCharged))
		w.add("payment-1", charged{})
		w.win("2")
		old.stop()

		w.finish(both(mailWhen[won], sellWhenCharged))
		w.requireTypes("lot-1", "sold")
	})
}

func TestACallThatWasHeldAtARollbackIsMadeLater(t *testing.T) {
	onBoth(t, func(_ *testing.T, w *world) {
		old := mailByCall[bid](succeeds)
		next := both(old, mailByCall[won](failsUntil(time.Now().Add(time.Minute))))

		r := w.start(next)
		w.win("held")
		r.stop()

		r = w.start(old)
		w.add("lot-other", bid{})
		time.Sleep(5 * time.Minute)
		r.stop()

		w.finish(next)
		w.requireTypes("mail-held", "mailed")
		w.requireTypes("mail-other", "mailed")
	})
}

func TestAStepThatBecomesACallAndAStepAgainMissesNothing(t *testing.T) {
	onTCP(t, func(_ *testing.T, w *world) {
		releases := []release{mailWhen[won], mailByCall[won](succeeds), mailWhen[won], expiry, mailByCall[won](succeeds)}
		w.declare(releases[0])
		for i, rules := range releases {
			w.win(fmt.Sprint(i))
			w.finish(rules)
		}

		for i := range releases {
			w.requireTypes(fmt.Sprint("mail-", i), "mailed")
		}
	})
}

func TestARenamedEventTypeKeepsItsStep(t *testing.T) {
	onTCP(t, func(_ *testing.T, w *world) {
		w.finish(mailWhen[won])
		w.win("1")

		renamed := typed.NewRegistry[any](append(slices.Clone(typesButWon), typed.JSON("won.v2", typed.FormerName[won]("won")))...)
		w.newReplica(renamed).declare(Config{}, mailWhen[won]).start().waitIdle()
		w.requireTypes("mail-1", "mailed")
	})
}

func TestACrashAfterAnyWriteOfATakeoverLosesNothing(t *testing.T) {
	old := both(chargeAs(""), mailByCall[bid](succeeds))
	next := both(old, mailByCall[won](succeeds), sellWhenCharged)

	for writes, hasCrashed := int64(1), true; hasCrashed; writes++ {
		onTCP(t, func(t *testing.T, w *world) {
			r := w.start(old).waitIdle()
			crashing := w.declare(next)
			w.win("1")
			r.stop()

			var replies atomic.Int64
			repair := w.srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				if f.Command == messages.WriteEventsCompleted && replies.Add(1) >= writes {
					return eventstoretest.Drop
				}
				return eventstoretest.Pass
			})
			crashing.start()
			time.Sleep(time.Second)
			crashing.kill()
			repair()
			hasCrashed = replies.Load() >= writes

			r = w.start(old)
			time.Sleep(time.Minute)
			w.win("2")
			r.stop()
			w.finish(next)

			for _, key := range []string{"1", "2"} {
				w.requireTypes("mail-"+key, "mailed")
				w.requireTypes("lot-"+key, "won sold")
			}
			require.True(t, hasCrashed || writes > 8, "the takeover has only %d writes", writes)
		})
	}
}

func TestAHandWrittenSagaMovesOverAndBack(t *testing.T) {
	onBoth(t, func(t *testing.T, w *world) {
		var charges atomic.Int64
		charge := func(context.Context, string) (any, error) {
			charges.Add(1)
			return charged{}, nil
		}
		id := func(e *eventstore.Event) string { return "charge/" + e.ID.String() }

		byHand := func() {
			r := w.newReplica(events)
			cfg := listener.Config{
				Name:   "s",
				Stream: eventstore.AllStreams,
				Where:  eventstore.Category("lot").Or("payment"),
				Store:  listener.StreamStore(r.client, "checkpoint-"),
			}
			l, err := listener.New(r.client, cfg, typed.Handler(events, func(ctx context.Context, e typed.Event[any]) (err error) {
				if e.Value == (won{}) {
					_, err = r.payments.Call(ctx, e.StreamKey(), id(e.Event), charge)
				}
				return err
			}))
			require.NoError(t, err)

			end := w.run(l.Run)
			time.Sleep(time.Minute)
			require.NoError(t, end())
		}
		declared := func() {
			call := func(ctx context.Context, _ typed.Event[won], key string) (any, error) { return charge(ctx, key) }
			w.finish(both(sellWhenCharged, func(r *replica) []Rule {
				return []Rule{Call(r.lots, r.payments, time.Minute, call, FormerID(id))}
			}))
		}

		for i, run := range []func(){byHand, declared, byHand, declared} {
			w.win(fmt.Sprint(i))
			run()
			require.EqualValues(t, i+1, charges.Load())
		}
	})
}

// copyTo appends the events of the categories to a new server, in their order, and returns the end of its log.
func (w *world) copyTo(to *world, prefixes ...string) eventstore.Checkpoint {
	w.t.Helper()
	for e, err := range w.client.ReadAll(w.t.Context(), eventstore.Start, eventstore.StreamPrefix(prefixes...)) {
		require.NoError(w.t, err)
		data := eventstore.EventData{ID: e.Event.ID, Type: e.Event.Type, Data: e.Event.Data, Metadata: e.Event.Metadata, JSON: e.Event.JSON}
		_, err = to.client.AppendOne(w.t.Context(), e.Event.Stream, eventstore.Any, data)
		require.NoError(w.t, err)
	}

	last, err := to.client.LastEvent(w.t.Context(), eventstore.AllStreams)
	require.NoError(w.t, err)
	return last.Checkpoint()
}

func TestTheRecordsOfASagaRepairThemselvesAfterACopy(t *testing.T) {
	first := both(sellPerBid(), expiry)
	second := both(first, mailWhen[won])

	for _, isReplay := range []bool{false, true} {
		onBoth(t, func(t *testing.T, old *world) {
			old.add("scratch", slices.Repeat([]any{bid{}}, 1000)...) // the copy leaves it out, so all positions change
			old.add("lot-ancient", bid{}, won{})
			r := old.start(first)
			old.win("before")
			old.add("lot-before", bid{})
			old.declare(second)
			old.win("rollout")
			decided, open := old.setDue("decided", 0), old.setDue("open", 5*time.Minute)
			time.Sleep(time.Minute)
			old.requireExpired("decided", decided)
			r.stop()

			w := newWorld(t)
			at := old.copyTo(w, "lot-", "mail-", "saga_")
			if isReplay {
				at = eventstore.Start
			}
			w.saveCheckpoint("s", at)
			w.start(second)
			w.win("after")
			time.Sleep(10 * time.Minute)

			w.requireTypes("lot-ancient", "bid won")
			w.requireTypes("lot-before", "won bid")
			w.requireTypes("lot-decided", "set expired")
			w.requireExpired("open", open)
			w.requireTypes("mail-before", "")
			w.requireTypes("mail-rollout", "mailed")
			w.requireTypes("mail-after", "mailed")
		})
	}
}

func TestAnAddedStepDoesNotHideACheckpointOfAnotherLog(t *testing.T) {
	onTCP(t, func(t *testing.T, old *world) {
		store := listener.MemoryStore()
		old.add("scratch", slices.Repeat([]any{bid{}}, 1000)...)
		r := old.newReplica(events).declare(Config{Store: store}, chargeAs("")).start()
		old.win("1")
		r.stop()

		w := newWorld(t)
		old.copyTo(w, "lot-", "payment-", "saga_")
		err := w.newReplica(events).declare(Config{Store: store}, both(chargeAs(""), mailWhen[won])).Run(t.Context())
		require.True(t, errors.Is(err, eventstore.ErrHistoryChanged) || errors.As(err, new(*listener.BeyondEndError)), err)
	})
}
