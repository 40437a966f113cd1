package examples_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

// The code of how-to/personal-data.md.

// CustomerRegistered is an event with personal data.
type CustomerRegistered struct {
	Customer string
	Name     string `personal:"Customer"`
	Country  string
}

var customerEvents = typed.NewRegistry[any](
	typed.JSON[CustomerRegistered]("customer-registered"),
)

func eraseCustomer(ctx context.Context, client *eventstore.Client, use func(events *typed.Registry[any])) error {
	keys := typed.CachedKeys(typed.StreamKeys(client, "person"), time.Minute)
	events := customerEvents.Personal(keys)
	use(events)
	if err := keys.Erase(ctx, "7"); err != nil {
		return err
	}
	use(events)
	return nil
}

func _(ctx context.Context, client *eventstore.Client, events *typed.Registry[any]) error {
	ctx = typed.TrackKeys(ctx)
	for e, err := range typed.Events(events.WithContext(ctx), client.ReadStream(ctx, "customer-7", eventstore.Start)) {
		if err != nil {
			return err
		}
		if _, err := client.Append(ctx, "archive-7", eventstore.Any, events.EncodeContext(ctx, e.Value)); err != nil {
			return err // typed.ErrErased if the customer was erased after the read
		}
	}
	return nil
}

func TestPersonalDataOfTheManual(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	var names []string
	require.NoError(t, eraseCustomer(t.Context(), client, func(events *typed.Registry[any]) {
		_, err := client.Append(t.Context(), "customers", eventstore.Any, events.Encode(CustomerRegistered{"7", "Ann", "SE"}))
		require.NoError(t, err)
		for e, err := range typed.Events(events, client.ReadStream(t.Context(), "customers", eventstore.Start)) {
			require.NoError(t, err)
			names = append(names, e.Value.(CustomerRegistered).Name)
		}
	}))
	require.Equal(t, []string{"Ann", "", "Ann"}, names)
}
