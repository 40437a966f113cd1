// Package sagas_test has the code of how-to/own-sagas.md, and checks what the manual says about replays and about an
// idle saga. The code of how-to/sagas.md is in the directories firstsaga and billing, and in examples/orders and
// examples/checkout.
package sagas_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

type (
	Paid      struct{}
	Confirmed struct{}
	Mailed    struct{}
)

var events = typed.NewRegistry[any](
	typed.JSON[Paid]("paid"),
	typed.JSON[Confirmed]("confirmed"),
	typed.JSON[Mailed]("mailed"),
)

// Order counts its confirmations.
type Order struct{ Confirmations int }

// confirm always stores an event, so that a repeated command shows.
func (Order) confirm() []any { return []any{Confirmed{}} }

// shop confirms each order that was paid, and sends a mail for it.
type shop struct {
	client          *eventstore.Client
	orders          *eventsrc.View[any, Order]
	payments, mails *eventsrc.Stream[any]
	sent            int
}

func newShop(t *testing.T) *shop {
	t.Helper()
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	storage := eventsrc.On(client)
	count := func(o Order, _ typed.Event[any]) Order { return Order{o.Confirmations + 1} }

	return &shop{
		client:   client,
		orders:   eventsrc.NewStream(storage, "order", events).View(count),
		payments: eventsrc.NewStream(storage, "payment", events),
		mails:    eventsrc.NewStream(storage, "mail", events),
	}
}

func (s *shop) sendMail(context.Context, string) (any, error) {
	s.sent++
	return Mailed{}, nil
}

func (s *shop) react(ctx context.Context, e typed.Event[any]) (err error) {
	cause := e.Event.Stream + "/" + e.Event.ID.String()
	switch e.Value.(type) {
	case Paid:
		confirm := func(o Order) ([]any, error) { return o.confirm(), nil }
		_, err = s.orders.Update(ctx, e.StreamKey(), confirm, eventsrc.Once("confirm/"+cause))
	case Confirmed:
		_, err = s.mails.Call(ctx, e.StreamKey(), "mail/"+cause, s.sendMail)
	}
	return err
}

func (s *shop) movedRules() []saga.Rule {
	mail := func(ctx context.Context, _ typed.Event[Confirmed], idempotencyKey string) (any, error) {
		return s.sendMail(ctx, idempotencyKey)
	}

	formerID := func(step string) saga.Option {
		return saga.FormerID(func(cause *eventstore.Event) string { return step + "/" + cause.Stream + "/" + cause.ID.String() })
	}
	rules := []saga.Rule{
		saga.On(s.payments, s.orders, func(c *saga.Step, e typed.Event[Paid]) {
			c.Update(s.orders, e.StreamKey(), Order.confirm, formerID("confirm"))
		}),
		saga.Call(s.orders, s.mails, 30*time.Second, mail, formerID("mail")),
	}
	return rules
}

func (s *shop) configByHand() listener.Config {
	return listener.Config{
		Name:   "ordering",
		Stream: eventstore.AllStreams,
		Where:  eventstore.Category("payment").Or("order"),
		Store:  listener.StreamStore(s.client, "checkpoint-"),
	}
}

// runByHand runs the release with the hand-written saga for a minute.
func (s *shop) runByHand(t *testing.T) {
	t.Helper()
	l, err := listener.New(s.client, s.configByHand(), typed.Handler(events, s.react))
	require.NoError(t, err)
	runFor(t, time.Minute, l.Run)
}

func (s *shop) newSaga(t *testing.T, rules ...saga.Rule) *saga.Saga {
	t.Helper()
	ordering, err := saga.New(t.Context(), s.client, saga.Config{Name: "ordering"}, rules...)
	require.NoError(t, err)
	return ordering
}

func runFor(t *testing.T, d time.Duration, run func(context.Context) error) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	time.AfterFunc(d, stop)
	require.NoError(t, run(ctx))
}

func (s *shop) pay(t *testing.T) {
	t.Helper()
	_, err := s.payments.Save(t.Context(), "7", s.payments.Insert(Paid{}))
	require.NoError(t, err)
}

func (s *shop) requireReactions(t *testing.T, want int) {
	t.Helper()
	order, err := s.orders.Get(t.Context(), "7")
	require.NoError(t, err)
	require.Equal(t, want, order.Value.Confirmations)
	require.Equal(t, want, s.sent)
}

func rewind(ctx context.Context, client *eventstore.Client, ordering *saga.Saga) error {
	checkpoints := listener.StreamStore(client, "checkpoint-") // the default of saga.Config.Store
	for _, l := range ordering.Listeners() {
		if err := checkpoints.Save(ctx, l.Name(), eventstore.Start); err != nil {
			return err
		}
	}
	return nil
}

// replay runs a saga from the start, and returns how many events its listeners have handled.
func (s *shop) replay(t *testing.T, ordering *saga.Saga) (handled int64) {
	t.Helper()
	require.NoError(t, rewind(t.Context(), s.client, ordering))

	runFor(t, time.Minute, ordering.Run)
	for _, l := range ordering.Listeners() {
		handled += l.Status().Handled
	}
	return handled
}

func TestAMovedSagaRepeatsNothingThroughARollbackAndAReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		s.pay(t)
		s.runByHand(t)
		s.requireReactions(t, 1)

		s.pay(t) // while neither release runs
		runFor(t, time.Minute, s.newSaga(t, s.movedRules()...).Run)
		s.requireReactions(t, 2)

		s.pay(t)
		s.runByHand(t)
		s.requireReactions(t, 3)

		require.EqualValues(t, 6, s.replay(t, s.newSaga(t, s.movedRules()...)))
		s.requireReactions(t, 3)
	})
}

func TestANewSagaLeavesThePastAloneEvenInAReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		s.pay(t)
		ordering := s.newSaga(t, s.movedRules()...)
		s.pay(t)
		runFor(t, time.Minute, ordering.Run)
		s.requireReactions(t, 1)

		require.Positive(t, s.replay(t, s.newSaga(t, s.movedRules()...)))
		s.requireReactions(t, 1)
	})
}

func TestACheckpointBeforeTheFirstNewIncludesThePast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		s.pay(t)
		require.NoError(t, listener.StreamStore(s.client, "checkpoint-").Save(t.Context(), "ordering", eventstore.Start))

		runFor(t, time.Minute, s.newSaga(t, s.movedRules()...).Run)
		s.requireReactions(t, 1)
	})
}

func awaitFirstStart(ctx context.Context, l *listener.Listener, checkpoints listener.Store) error {
	if _, err := checkpoints.Load(ctx, l.Name()); err == nil {
		return nil
	}
	return l.CatchUp(ctx)
}

func TestAListenerFromTheEndMissesNothingAfterItsFirstStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		s.pay(t)

		checkpoints := listener.StreamStore(s.client, "checkpoint-")
		cfg := s.configByHand()
		cfg.From = eventstore.End
		l, err := listener.New(s.client, cfg, typed.Handler(events, s.react))
		require.NoError(t, err)

		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		var running sync.WaitGroup
		running.Go(func() { assert.NoError(t, l.Run(ctx)) })
		require.NoError(t, awaitFirstStart(ctx, l, checkpoints))
		s.pay(t)
		running.Wait()
		s.requireReactions(t, 1)

		s.pay(t) // no listener handles it, and a later start must not wait for that
		ctx, stop = context.WithTimeout(t.Context(), time.Second)
		defer stop()
		require.NoError(t, awaitFirstStart(ctx, l, checkpoints))
	})
}

// reference/limits.md has these figures.
func TestWhatAnIdleSagaWritesInAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		never := saga.Deadline(s.orders, "never", func(Order) time.Time { return time.Time{} }, func(Order, time.Time) []any { return nil })
		runFor(t, time.Hour, s.newSaga(t, append(s.movedRules(), never)...).Run)

		records := map[string]int{}
		total := 0
		for e, err := range s.client.ReadAll(t.Context(), eventstore.Start) {
			require.NoError(t, err)
			records[e.Event.Stream]++
			total++
		}

		ofListeners := records["checkpoint-ordering"] + records["checkpoint-ordering/to-mail"]
		ofDeadline := records["listener_report-ordering/order/never"]
		require.InDelta(t, 840, ofListeners, 15)
		require.InDelta(t, 120, ofDeadline, 5)
		require.Less(t, total-ofListeners-ofDeadline, 40, "the start of the server and the saga writes about 20 records: %v", records)
	})
}
