package saga

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
	"github.com/goeventstore/eventstore/typed"
)

var settlement = both(chargeWhenWon(succeeds), sellWhenCharged, mailWhen[sold], expiry)

func TestWaitIdleFollowsAllRulesAndAHealthySagaLogsNoWarning(t *testing.T) {
	onBoth(t, func(t *testing.T, w *world) {
		r := w.start(settlement)
		w.start(settlement)
		w.add("lot-1", won{})
		w.setDue("2", 0)

		r.waitIdle()
		w.requireTypes("lot-1", "won sold")
		w.requireTypes("mail-1", "mailed")
		w.requireTypes("lot-2", "set expired")

		time.Sleep(5 * time.Minute)
		r.stop()
		time.Sleep(time.Minute)
		require.Empty(t, w.log.all())
	})
}

func TestNewRefusesMistakes(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.newReplica(events)
		list := func(*Step, typed.Event[won]) {}
		call := func(context.Context, typed.Event[won], string) (any, error) { return mailed{}, nil }
		step, deadline := On(r.lots, r.mails, list), Deadline(r.lots, "due", lot.due, lot.expire)
		byBids := eventsrc.NewView(r.mails, eventsrc.ViewConfig[any, lot]{
			Evolve:    r.evolve,
			StreamKey: func(string) string { return "all" },
			Keys:      func(typed.Event[any]) []string { return nil },
		})
		var noView *eventsrc.View[any, lot]
		var noStream *eventsrc.Stream[any]

		for want, rules := range map[string][]Rule{
			"1 to 1000 rules, got 0":                     nil,
			"1 to 1000 rules, got 1001":                  slices.Repeat([]Rule{step}, 1001),
			"a rule is zero":                             {{}},
			`"lot/won/mail" is declared twice`:           {step, Call(r.lots, r.mails, time.Second, call)},
			`the registry of "lot" has no type string`:   {On(r.lots, r.mails, func(*Step, typed.Event[string]) {})},
			"the source or the target":                   {On(nil, r.mails, list)},
			"the target of the rule for saga.won is nil": {On(r.lots, noView, list)},
			"the rule for saga.won is nil":               {On(new(eventsrc.Stream[any]), r.mails, list)},
			"the function of a step is nil":              {On[won](r.lots, r.mails, nil)},
			"the target of a call is nil":                {Call(r.lots, noStream, time.Second, call)},
			`the function of a call to "mail" is nil`:    {Call[won](r.lots, r.mails, time.Second, nil)},
			"must be at least 1ms, got 30ns":             {Call(r.lots, r.mails, 30, call)},
			"an option of a call":                        {Call(r.lots, r.mails, time.Second, call, nil)},
			`the view of the deadline "due" is nil`:      {Deadline(noView, "due", lot.due, lot.expire)},
			`a function of the deadline "due" is nil`:    {Deadline(r.lots, "due", nil, lot.expire)},
			`a function of the deadline "other" is nil`:  {Deadline(r.lots, "other", lot.due, nil)},
			"the name of a deadline must be 1 to 200":    {Deadline(r.lots, "", lot.due, lot.expire)},
			`"due" of "lot" is declared twice`:           {deadline, deadline},
			"has Keys":                                   {Deadline(byBids, "due", lot.due, lot.expire)},
		} {
			_, err := New(t.Context(), r.client, Config{Name: "s"}, rules...)
			require.ErrorIs(t, err, eventstore.ErrArgument, want)
			require.ErrorContains(t, err, want)
		}

		for _, cfg := range []Config{
			{}, {Name: strings.Repeat("x", 201)}, {Name: "\xff"}, {Name: "s", Parallel: -1}, {Name: "s", ParallelCalls: 10_001},
		} {
			_, err := New(t.Context(), r.client, cfg, step)
			require.ErrorIs(t, err, eventstore.ErrArgument, cfg)
		}
		_, err := New(t.Context(), nil, Config{Name: "s"}, step)
		require.ErrorIs(t, err, eventstore.ErrArgument)

		w.requireTypes("saga_steps-s", "")
	})
}

func TestNewWaitsForTheEndOfAnOutage(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.newReplica(events)
		w.srv.Refuse()
		w.srv.Cut()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := New(ctx, r.client, Config{Name: "s"}, mailWhen[won](r)...)
		require.ErrorIs(t, err, context.DeadlineExceeded)

		time.AfterFunc(5*time.Minute, w.srv.Accept)
		r.declare(Config{}, mailWhen[won])
	})
}

func TestOnlyRunRunsTheListenersAndOnlyOnce(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		r := w.declare(settlement)
		require.Len(t, r.Listeners(), 2)
		for _, l := range r.Listeners() {
			require.ErrorIs(t, l.Run(t.Context()), eventstore.ErrArgument)
		}

		r.start().waitIdle()
		require.ErrorContains(t, r.Run(t.Context()), "already running")

		r.stop()
		due := w.setDue("1", time.Second)
		w.add("lot-2", won{})
		r.start()
		time.Sleep(time.Minute)
		w.requireExpired("1", due)
		w.requireTypes("lot-2", "won sold")
	})
}

// tenant keeps its streams under other names.
type tenant struct{ eventsrc.Storage }

func (s tenant) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	return s.Storage.ReadPage(ctx, "tenant_"+stream, from, count)
}

func TestRunRefusesASourceWhoseEventsItWouldNeverSee(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		for _, storage := range []eventsrc.Storage{eventsrc.Memory(), tenant{eventsrc.On(w.client)}} {
			for _, rules := range []release{mailWhen[won], expiry} {
				r := w.newReplica(events)
				r.lots = eventsrc.NewStream(storage, "lot", events).View(r.evolve)
				r.declare(Config{}, rules)

				err := r.Run(t.Context())
				require.ErrorIs(t, err, eventstore.ErrArgument)
				require.ErrorContains(t, err, `the events of "lot" would not appear in $all`)
				require.Equal(t, err, r.WaitIdle(t.Context()))
			}
		}
	})
}

func TestRunEndsWhenTheClientIsClosed(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		for _, rules := range []release{mailWhen[won], chargeWhenWon(succeeds), expiry} {
			r := w.declare(rules)
			time.AfterFunc(time.Minute, func() { _ = r.client.Close() })
			require.ErrorIs(t, r.Run(t.Context()), eventstore.ErrClosed)
		}
	})
}

func TestATypedReaderOfTheLogPassesAllThatASagaStores(t *testing.T) {
	onBoth(t, func(t *testing.T, w *world) {
		var handled atomic.Int64
		model, err := listener.New(w.client, listener.Config{Name: "model", Stream: eventstore.AllStreams},
			typed.Handler(events, func(context.Context, typed.Event[any]) error {
				handled.Add(1)
				return nil
			}))
		require.NoError(t, err)
		w.run(model.Run)

		fails := func(context.Context, string) error { return errors.New("503") }
		w.start(both(chargeWhenWon(fails), sellPerBid(), expiry))
		w.add("lot-1", won{}, set{time.Now()})
		time.Sleep(3 * time.Minute)
		w.add("lot-2", bid{})
		require.NoError(t, model.CatchUp(t.Context()))
		require.EqualValues(t, 4, handled.Load())

		var types []string
		for e, err := range typed.Events(events, w.client.ReadAll(t.Context(), eventstore.Start, eventstore.RawLinks())) {
			require.NoError(t, err)
			types = append(types, e.Event.Type)
		}
		require.Equal(t, []string{"won", "set", "expired", "bid"}, types)
	})
}

func TestTwoSagasWithOneNameAreReported(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.start(mailWhen[won]).waitIdle()
		w.start(sellWhenCharged)
		time.Sleep(3 * time.Minute)
		require.Equal(t, []string{"a step of a saga waits for its release to get the lease"}, w.log.all())
	})
}

func TestListenertestTriesADecisionWithoutEventsInEachSchedule(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.add("payment-1", charged{})
		w.add("payment-1", charged{})

		check := func(decide func(lot) []any) error {
			targets := eventsrc.Memory()
			return listenertest.Check(t.Context(), listenertest.Model{
				New: func() (*listener.Listener, error) {
					r := w.newReplica(events)
					lots := eventsrc.NewStream(targets, "lot", events).View(r.evolve)
					step := On(r.payments, lots, func(c *Step, _ typed.Event[charged]) { c.Update(lots, "1", decide) })
					return r.declare(Config{}, func(*replica) []Rule { return []Rule{step} }).Listeners()[0], nil
				},
				Empty: func(context.Context) error {
					targets = eventsrc.Memory()
					return nil
				},
				Dump: func(ctx context.Context) ([]string, error) {
					page, err := targets.ReadPage(ctx, "lot-1", 0, 10)
					return []string{strconv.Itoa(len(page.Events))}, err
				},
			})
		}

		require.NoError(t, check(func(l lot) []any { return l.expire(time.Time{}) }))

		decisions := 0
		require.Error(t, check(func(lot) []any {
			if decisions++; decisions == 1 {
				return nil
			}
			return []any{sold{}}
		}))
	})
}

func TestManyReplicasThatStartAtOnceDoEverythingOnce(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		var calls atomic.Int64
		rules := both(chargeWhenWon(takes(time.Second, &calls)), sellWhenCharged, mailWhen[sold], expiry)
		w.setMany(20, 10*time.Second)
		due := w.setDue("last", 10*time.Second)

		var starting sync.WaitGroup
		for range testenv.ByLane(20, 100) {
			r := w.newReplica(events)
			starting.Go(func() {
				s, err := New(t.Context(), r.client, Config{Name: "s"}, rules(r)...)
				if assert.NoError(t, err) {
					w.run(s.Run)
				}
			})
		}
		starting.Wait()

		w.add("lot-won", won{})
		time.Sleep(15 * time.Second)
		w.requireTypes("mail-won", "mailed")
		w.requireExpired("last", due)
		require.EqualValues(t, 1, calls.Load())
		require.Len(t, w.read("saga_steps-s"), 4)
		require.Empty(t, w.log.all())
	})
}

func TestASagaGoesOnAfterAnOutageOfTheServer(t *testing.T) {
	onBoth(t, func(t *testing.T, w *world) {
		r := w.start(settlement).waitIdle()
		w.setDue("1", time.Minute)
		time.Sleep(time.Second)

		w.srv.Refuse()
		w.srv.Cut()
		time.Sleep(10 * time.Minute)
		require.Equal(t, 1, r.Status().Overdue)

		w.srv.Accept()
		w.add("lot-2", won{})
		time.Sleep(time.Minute)
		w.requireTypes("lot-1", "set expired")
		w.requireTypes("mail-2", "mailed")
		require.Equal(t, Status{}, r.Status())
	})
}
