package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
	"github.com/goeventstore/eventstore/typed"
)

func Example() {
	main()
	// Output:
	// order-1 placed
	// order-1 payment-taken
	// order-1 goods-taken
	// order-1 confirmed
	// account-ann/2026-03-01 credited
	// order-2 placed
	// order-2 payment-taken
	// order-2 expired
	// order-2 payment-returned
	// refund-2/a refund-requested
}

const house = "account-house/1999-12-31"

var (
	orders = []string{"1", "2", "3", "4"}
	placed = Placed{Seller: "house"} // overdue, and both credits have the same target

	paid      = Paid{Cents: 100, At: time.Date(1999, 12, 31, 23, 0, 0, 0, time.UTC)}
	confirmed = Confirmed{Seller: "house", Paid: Receipt(paid)}
)

func TestCrashesAndTakeoversChangeNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := sample(t)
		streams := eventsByStream(t, client)
		targets := eventsrc.Memory()
		require.NoError(t, listenertest.Check(t.Context(), listenertest.Model{
			New: func() (*listener.Listener, error) {
				c, err := newCheckout(client, targets)
				return c.manager, err
			},
			Empty: func(ctx context.Context) error {
				targets = eventsrc.Memory()
				stream := eventsrc.NewStream(targets, "order", events)
				for _, order := range orders { // otherwise each decision is a refusal
					_, err := stream.Save(ctx, order, stream.Insert(placed))
					require.NoError(t, err)
				}
				return nil
			},
			Dump: func(ctx context.Context) (rows []string, _ error) {
				for stream := range streams {
					page, err := targets.ReadPage(ctx, stream, 0, 100)
					require.NoError(t, err)
					for _, e := range page.Events { // without numbers, because orders reach an account in any order
						rows = append(rows, fmt.Sprintf("%s %s %s", stream, e.Event.Type, e.Event.Data))
					}
				}
				return rows, nil
			},
		}))
	})
}

// Check only compares runs. This test notices a wrong decision, an ID that two commands share, and a RequestID.
func TestAllIsUsedOrReturnedAndAReplayChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := sample(t)
		got := eventsByStream(t, client)
		var returned []string
		for stream, values := range got {
			if slices.Contains(values, any(RefundRequested{})) || slices.Contains(values, any(ReleaseRequested{})) {
				returned = append(returned, stream)
			}
		}
		require.ElementsMatch(t, strings.Fields("refund-1/b release-2/b refund-3/a release-3/a release-4/a refund-4/a refund-5/a"), returned)
		require.ElementsMatch(t, []any{Credited{90}, Credited{10}, Credited{90}, Credited{10}}, got[house])

		store(t, client, "order-5", events.Encode(placed)) // it would take its payment now
		store(t, client, house, events.Encode(slices.Repeat([]any{Credited{}}, 2000)...))
		requireAReplayStoresNothing(t, client)
	})
}

func TestWhatAWebhookStoresTwiceCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		store(t, client, "order-1", events.Encode(placed))
		for range 2 { // each copy has an event ID of its own
			store(t, client, "payment-1/a", events.Encode(paid))
			store(t, client, "payment-1/b", events.Encode(paid))
			store(t, client, "goods-1/a", events.Encode(Reserved{}))
		}
		takeOver(t, client, func(*checkout) {})

		got := eventsByStream(t, client)
		want := []any{placed, PaymentTaken{"1/a", Receipt(paid)}, PaymentReturned{"1/b"}, GoodsTaken{"1/a"}, confirmed}
		require.Equal(t, want, got["order-1"])
		require.Empty(t, got["refund-1/a"])
		require.Empty(t, got["release-1/a"])
		require.Equal(t, []any{RefundRequested{}}, got["refund-1/b"], "another payment is still refunded, and only once")
		require.Equal(t, []any{Credited{90}, Credited{10}}, got[house])
		requireAReplayStoresNothing(t, client)
	})
}

func TestIDsMayHaveSlashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		store(t, client, "order-2026", events.Encode(placed))
		store(t, client, "order-2026/7", events.Encode(placed))
		store(t, client, streamOf("payment", "2026/7", "a"), events.Encode(paid))
		store(t, client, streamOf("goods", "2026/7", "a"), events.Encode(Reserved{}))
		store(t, client, streamOf("payment", "2026", "7/a"), events.Encode(paid))
		takeOver(t, client, func(*checkout) {})

		got := eventsByStream(t, client)
		want := []any{placed, PaymentTaken{"2026/7/a", Receipt(paid)}, GoodsTaken{"2026/7/a"}, confirmed}
		require.Equal(t, want, got["order-2026/7"])
		require.Equal(t, []any{placed, PaymentTaken{"2026/7%2Fa", Receipt(paid)}}, got["order-2026"])
		require.Equal(t, []any{Credited{90}, Credited{10}}, got[house])
		requireAReplayStoresNothing(t, client)
	})
}

// Parallel keeps events in sequence only if they have the same key.
func TestAllStreamsOfAnOrderHaveTheSameKey(t *testing.T) {
	for _, order := range []string{"7", "eu-7", "2026/7", "/7/"} {
		for _, stream := range []string{"order-" + order, streamOf("payment", order, "a/b"), streamOf("goods", order, "a")} {
			require.Equal(t, order, orderOf(eventstore.ResolvedEvent{Event: &eventstore.Event{Stream: stream}}), stream)
		}
	}
}

func requireAReplayStoresNothing(t *testing.T, client *eventstore.Client) {
	t.Helper()
	want := eventsByStream(t, client)
	require.NoError(t, listener.StreamStore(client, "checkpoint-").Save(t.Context(), "checkout", eventstore.Start))
	takeOver(t, client, func(*checkout) {})
	require.Equal(t, want, eventsByStream(t, client))
}

// sample returns a server on which the process manager has taken each of its paths.
func sample(t *testing.T) *eventstore.Client {
	t.Helper()
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	for _, order := range orders {
		store(t, client, "order-"+order, events.Encode(placed))
	}
	causes := map[string]typed.NewEvents{ // all payments have the same event ID
		"payment": events.Encode(paid),
		"goods":   events.Encode(Reserved{}),
	}
	arrive := func(streams ...string) {
		for _, stream := range streams {
			category, _, _ := strings.Cut(stream, "-")
			store(t, client, stream, causes[category])
		}
	}
	arrive("payment-1/a", "payment-1/b", "goods-1/a") // paid first, and twice
	arrive("goods-2/a", "goods-2/b", "payment-2/a")   // reserved first, and twice
	arrive("payment-3/a", "goods-4/a")                // only one of the two
	arrive("payment-5/a")                             // no such order
	takeOver(t, client, func(c *checkout) {
		require.NoError(t, c.expire(t.Context(), orders...))
		arrive("goods-3/a", "payment-4/a") // too late
	})
	return client
}

// takeOver starts the process manager after 15 s, and waits for both of its steps.
func takeOver(t *testing.T, client *eventstore.Client, meanwhile func(*checkout)) {
	t.Helper()
	c, err := newCheckout(client, eventsrc.On(client))
	require.NoError(t, err)
	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	ended := make(chan error, 1)
	time.AfterFunc(15*time.Second, func() { ended <- c.manager.Run(ctx) })
	meanwhile(c)
	require.NoError(t, c.manager.CatchUp(ctx))
	require.NoError(t, c.manager.CatchUp(ctx))
	stop()
	require.NoError(t, <-ended)
	require.Positive(t, c.manager.Status().Handled)
}

func store(t *testing.T, client *eventstore.Client, stream string, data typed.NewEvents) {
	t.Helper()
	_, err := client.Append(t.Context(), stream, eventstore.Any, data)
	require.NoError(t, err)
}

func eventsByStream(t *testing.T, client *eventstore.Client) map[string][]any {
	t.Helper()
	all := map[string][]any{}
	ours := eventstore.Category("order").Or("payment", "goods", "account", "refund", "release")
	for e, err := range typed.Events(events, client.ReadAll(t.Context(), eventstore.Start, ours)) {
		require.NoError(t, err)
		all[e.Event.Stream] = append(all[e.Event.Stream], e.Value)
	}
	return all
}
