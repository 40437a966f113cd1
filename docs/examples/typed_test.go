package examples_test

import (
	"context"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

// The code of how-to/change-an-application.md on registries and metadata. Its recipes are in the directory changes.

type (
	AccountEvent interface{ accountEvent() }
	Opened       struct{ Owner string }
	Deposited    struct{ Cents int64 }
	Withdrawn    struct{ Cents int64 }
)

func (Opened) accountEvent()    {}
func (Deposited) accountEvent() {}
func (Withdrawn) accountEvent() {}

var accountEvents = typed.NewRegistry[AccountEvent](
	typed.JSON[Opened]("account-opened"),
	typed.JSON[Deposited]("money-deposited"),
	typed.JSON[Withdrawn]("money-withdrawn"),
)

// Paid is an event whose type has changed.
type Paid struct{ Cents int64 }

var paid = typed.NewRegistry[any](
	typed.JSON[Paid]("paid.v2", typed.Formerly("paid", func(old struct{ Dollars float64 }) (Paid, error) {
		return Paid{Cents: int64(math.Round(old.Dollars * 100))}, nil
	})),
)

func writeAndRead(ctx context.Context, client *eventstore.Client, report func(balance int64)) error {
	_, err := client.Append(ctx, "account-7", eventstore.NoStream, accountEvents.Encode(Opened{Owner: "Ann"}, Deposited{Cents: 500}))
	if err != nil {
		return err
	}
	balance := int64(0)
	for e, err := range typed.Events(accountEvents, client.ReadStream(ctx, "account-7", eventstore.Start)) {
		if err != nil {
			return err
		}
		if deposited, ok := e.Value.(Deposited); ok {
			balance += deposited.Cents
		}
	}
	report(balance)
	return nil
}

func TestMetadataNamesTheUserAndTheCause(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	_, err := client.Append(t.Context(), "account-7", eventstore.NoStream, accountEvents.Encode(Opened{Owner: "Ann"}))
	require.NoError(t, err)
	cause, err := client.LastEvent(t.Context(), "account-7")
	require.NoError(t, err)

	events := accountEvents.Encode(Deposited{Cents: 500}).With("user", "ann").CausedBy(cause)
	_, err = client.Append(t.Context(), "account-7", eventstore.Any, events)
	require.NoError(t, err)

	require.Equal(t, "ann", lastMetadataValue(t, client, "user"))
	require.Equal(t, cause.Event.ID.String(), lastMetadataValue(t, client, typed.KeyCausation))
	require.Equal(t, cause.Event.ID.String(), lastMetadataValue(t, client, typed.KeyCorrelation))
}

func TestMetadataTravelsInTheContext(t *testing.T) {
	ctx := t.Context()
	client := eventstoretest.Run(t).Client(t)

	events := accountEvents.MetadataFromContext()
	ctx = typed.WithMetadata(ctx, "user", "ann")
	_, err := client.Append(ctx, "account-7", eventstore.Any, events.EncodeContext(ctx, Deposited{Cents: 500}))
	require.NoError(t, err)

	require.Equal(t, "ann", lastMetadataValue(t, client, "user"))
}

// lastMetadataValue returns a value from the metadata of the last event of account-7.
func lastMetadataValue(t *testing.T, client *eventstore.Client, key string) (value string) {
	t.Helper()
	e, err := client.LastEvent(t.Context(), "account-7")
	require.NoError(t, err)

	found, err := typed.Metadata(e, key, &value)
	require.NoError(t, err)
	require.True(t, found, key)
	return value
}

func TestTypedEventsOfTheManual(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	require.NoError(t, writeAndRead(t.Context(), client, func(balance int64) { require.EqualValues(t, 500, balance) }))
	_, err := client.Append(t.Context(), "old", eventstore.NoStream, []eventstore.EventData{
		eventstore.JSONEvent("paid", map[string]any{"Dollars": 1.15}),
	})
	require.NoError(t, err)
	e, err := client.LastEvent(t.Context(), "old")
	require.NoError(t, err)
	decoded, err := paid.Decode(e)
	require.NoError(t, err)
	require.Equal(t, Paid{Cents: 115}, decoded.Value)
}
