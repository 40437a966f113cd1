package main

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

func Example() {
	main()
	// Output:
	// order-1 placed
	// order-2 placed
	// order-1 confirmed
	// account-ann/2026-03-01 credited
	// account-house/2026-03-01 credited
	// order-2 expired
}

func TestATakeoverExpiresNoPaidOrderAndAReplayChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		store := func(stream string, data typed.NewEvents) {
			_, err := client.Append(ctx, stream, eventstore.Any, data)
			require.NoError(t, err)
		}
		stored := func(stream string) (values []any) {
			for e, err := range typed.Events(events, client.ReadStream(ctx, stream, eventstore.Start)) {
				require.NoError(t, err)
				values = append(values, e.Value)
			}
			return values
		}
		// takeOver starts the process manager after 15 s, and waits for both of its steps.
		takeOver := func(meanwhile func(*checkout)) {
			c, err := newCheckout(client)
			require.NoError(t, err)
			running, stop := context.WithCancel(ctx)
			ended := make(chan error, 1)
			time.AfterFunc(15*time.Second, func() { ended <- c.manager.Run(running) })
			meanwhile(c)
			require.NoError(t, c.manager.CatchUp(ctx))
			require.NoError(t, c.manager.CatchUp(ctx))
			stop()
			require.NoError(t, <-ended)
			require.Positive(t, c.manager.Status().Handled)
		}

		const account = "account-house/1999-12-31"
		yesterday := time.Now().UTC().Add(-time.Hour)
		placed := Placed{Seller: "house", Due: time.Now().UTC()}
		store("order-punctual", events.Encode(placed))
		store("order-late", events.Encode(placed))
		paid := events.Encode(Paid{Order: "punctual", Cents: 100, At: yesterday})
		store("payment-1", paid)
		store("payment-2", paid) // with the same event ID
		store("payment-3", events.Encode(Paid{Order: "unknown", Cents: 100, At: yesterday}))
		takeOver(func(c *checkout) {
			require.NoError(t, c.expire(ctx, "punctual"))
			require.NoError(t, c.expire(ctx, "late"))
			store("payment-4", events.Encode(Paid{Order: "late", Cents: 100, At: time.Now()}))
		})
		require.Equal(t, []any{Credited{90}, Credited{10}}, stored(account))

		store("order-unknown", events.Encode(placed)) // it would accept its payment now
		store(account, events.Encode(slices.Repeat([]any{Credited{}}, 2000)...))
		require.NoError(t, listener.StreamStore(client, "checkpoint-").Save(ctx, "checkout", eventstore.Start))
		takeOver(func(*checkout) {})

		require.Equal(t, []any{placed, Confirmed{"house", 100, yesterday}, PaymentRefused{"2"}}, stored("order-punctual"))
		require.Equal(t, []any{placed, Expired{}, PaymentRefused{"4"}}, stored("order-late"))
		require.Equal(t, []any{PaymentRefused{"3"}, placed}, stored("order-unknown"))
		require.Len(t, stored(account), 2+2000)
	})
}
