package sqltest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

func TestTheListenersOfASagaShareALeaseInADatabase(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T) database{"sqlite": func(t *testing.T) database { return sqlite(t) }, "postgres": postgres} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rollOutASaga(t, open(t))
		})
	}
}

// rollOutASaga replaces a release that only has a call by one with a further call and a step.
func rollOutASaga(t *testing.T, db database) {
	t.Helper()
	type (
		ordered  struct{}
		answered struct{}
	)
	events := typed.NewRegistry[any](typed.JSON[ordered]("ordered"), typed.JSON[answered]("answered"))
	client := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)
	stream := func(category string) *eventsrc.Stream[any] {
		return eventsrc.NewStream(eventsrc.On(client), category, events)
	}
	orders, payments, invoices := stream("order"), stream("payment"), stream("invoice")

	answer := func(context.Context, typed.Event[ordered], string) (any, error) { return answered{}, nil }
	old := []saga.Rule{saga.Call(orders, payments, time.Minute, answer)}
	next := []saga.Rule{
		old[0],
		saga.Call(orders, stream("mail"), time.Minute, answer),
		saga.On(payments, invoices, func(c *saga.Step, e typed.Event[answered]) { c.Append(invoices, e.StreamKey(), []any{answered{}}) }),
	}

	start := func(rules []saga.Rule) (_ *saga.Saga, stop func()) {
		s, err := saga.New(t.Context(), client, saga.Config{Name: "shop", Store: db.store(t)}, rules...)
		require.NoError(t, err)

		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { assert.NoError(t, s.Run(ctx)) })
		return s, func() {
			cancel()
			running.Wait()
		}
	}
	order := func(number int, s *saga.Saga) {
		_, err := client.Append(t.Context(), fmt.Sprint("order-", number), eventstore.NoStream, events.Encode(ordered{}))
		require.NoError(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, s.WaitIdle(ctx))
	}

	first, stopFirst := start(old)
	defer stopFirst()
	order(0, first)
	second, stopSecond := start(next)
	defer stopSecond()
	order(1, first)
	stopFirst()
	order(2, second)

	var streams []string
	for e, err := range client.ReadAll(t.Context(), eventstore.Start, eventstore.EventTypePrefix("answered")) {
		require.NoError(t, err)
		streams = append(streams, e.Event.Stream)
	}
	require.ElementsMatch(t, []string{"payment-0", "payment-1", "payment-2", "mail-1", "mail-2", "invoice-1", "invoice-2"}, streams)
}
