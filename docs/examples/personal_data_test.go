package examples_test

import (
	"context"
	"testing"
	"testing/synctest"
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

// Forgotten tells read models about an erasure.
type Forgotten struct{ Customer string }

var customerEvents = typed.NewRegistry[any](
	typed.JSON[CustomerRegistered]("customer-registered"),
	typed.JSON[Forgotten]("customer-forgotten"),
)

func eraseCustomer(ctx context.Context, client *eventstore.Client, use func(events *typed.Registry[any])) error {
	keys := typed.StreamKeys(client, "person")
	events := customerEvents.Personal(keys)
	use(events)
	err := events.Erase(ctx, "7", client, "erasure-7", Forgotten{Customer: "7"})
	if err != nil {
		return err
	}
	use(events)
	return nil
}

func archiveCustomer(ctx context.Context, client *eventstore.Client, events *typed.Registry[any]) error {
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

func TestAnErasureDoesNotReachTheCacheOfAnotherProcessAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		keys := typed.CachedKeys(typed.StreamKeys(client, "person"), 10*time.Second)
		events := customerEvents.Personal(keys)
		_, err := client.Append(ctx, "customer-7", eventstore.NoStream, events.Encode(CustomerRegistered{"7", "Ann", "SE"}))
		require.NoError(t, err)
		stored, err := client.LastEvent(ctx, "customer-7")
		require.NoError(t, err)
		_, err = events.Decode(stored)
		require.NoError(t, err)

		require.NoError(t, typed.StreamKeys(client, "person").Erase(ctx, "7"))
		e, err := events.Decode(stored)
		require.NoError(t, err)
		require.False(t, e.Erased)
	})
}

// erasingKeys erases each key as soon as a reader has found it.
type erasingKeys struct{ typed.Keys }

func (k erasingKeys) Find(ctx context.Context, person string) (typed.Key, bool, error) {
	key, found, err := k.Keys.Find(ctx, person)
	if err != nil {
		return key, found, err
	}
	return key, found, k.Erase(ctx, person)
}

func TestACopyFailsIfThePersonIsErasedAfterTheRead(t *testing.T) {
	ctx, client := t.Context(), eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	keys := typed.StreamKeys(client, "person")
	events := customerEvents.Personal(keys)
	_, err := client.Append(ctx, "customer-7", eventstore.NoStream, events.Encode(CustomerRegistered{"7", "Ann", "SE"}))
	require.NoError(t, err)

	require.NoError(t, archiveCustomer(ctx, client, events))
	require.ErrorIs(t, archiveCustomer(ctx, client, customerEvents.Personal(erasingKeys{keys})), typed.ErrErased)
	var archived []any
	for e, err := range typed.Events(events, client.ReadStream(ctx, "archive-7", eventstore.Start)) {
		require.NoError(t, err)
		archived = append(archived, e.Value)
	}
	require.Equal(t, []any{CustomerRegistered{"7", "", "SE"}}, archived)
}
