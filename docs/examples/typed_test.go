package examples_test

import (
	"context"
	"fmt"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

// The code of reference/typed.md.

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

func _(client *eventstore.Client) error {
	cfg := listener.Config{Name: "log", Stream: eventstore.AllStreams, Where: eventstore.Category("account")}
	l, err := listener.New(client, cfg, typed.Handler(accountEvents,
		func(_ context.Context, e typed.Event[AccountEvent]) error {
			fmt.Println(e.Event.Stream, e.Value)
			return nil
		}))
	_ = l
	return err
}

func _(cause eventstore.ResolvedEvent) typed.NewEvents {
	events := accountEvents.Encode(Deposited{Cents: 500}).With("user", "ann").CausedBy(cause)
	return events
}

func _(ctx context.Context, client *eventstore.Client) error {
	events := accountEvents.MetadataFromContext()
	ctx = typed.WithMetadata(ctx, "user", "ann")
	_, err := client.Append(ctx, "account-7", eventstore.Any, events.EncodeContext(ctx, Deposited{Cents: 500}))
	return err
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
