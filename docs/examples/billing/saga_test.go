package billing_test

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
	"github.com/goeventstore/eventstore/listener/listenertest"
	"github.com/goeventstore/eventstore/typed"
)

func TestAPaymentSettlesItsInvoice(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	payments := eventsrc.NewStream(eventsrc.On(client), "payment", paymentEvents)
	invoices := eventsrc.NewStream(eventsrc.On(client), "invoice", invoiceEvents).View(evolveInvoice)
	billing, err := newBilling(t.Context(), client, payments, invoices) // before the events, or the saga skips them
	require.NoError(t, err)

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, billing.Run(ctx)) })
	defer running.Wait()
	defer stop()

	_, err = client.Append(ctx, "invoice-7", eventstore.NoStream, invoiceEvents.Encode(Issued{Cents: 500}))
	require.NoError(t, err)
	_, err = client.Append(ctx, "payment-7", eventstore.NoStream, paymentEvents.Encode(Paid{}))
	require.NoError(t, err)
	require.NoError(t, billing.WaitIdle(ctx))

	invoice, err := invoices.Get(ctx, "7")
	require.NoError(t, err)
	require.False(t, invoice.Value.IsOpen)
}

func TestAnUnpaidInvoiceFallsOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.Dev(), eventstoretest.InMemory()).Client(t)
		payments := eventsrc.NewStream(eventsrc.On(client), "payment", paymentEvents)
		invoices := eventsrc.NewStream(eventsrc.On(client), "invoice", invoiceEvents).View(evolveInvoice)
		billing, err := newBilling(t.Context(), client, payments, invoices)
		require.NoError(t, err)

		ctx, stop := context.WithTimeout(t.Context(), time.Hour) // an hour of virtual time
		var running sync.WaitGroup
		running.Go(func() { assert.NoError(t, billing.Run(ctx)) })
		defer running.Wait()
		defer stop()

		issued := Issued{Cents: 500, Due: time.Now().Add(15 * time.Minute)}
		_, err = client.Append(ctx, "invoice-7", eventstore.NoStream, invoiceEvents.Encode(issued))
		require.NoError(t, err)

		for _, isOverdue := range []bool{false, true} { // after 10 minutes, and after 20
			time.Sleep(10 * time.Minute)
			require.NoError(t, billing.WaitIdle(ctx))
			invoice, err := invoices.Get(ctx, "7")
			require.NoError(t, err)
			require.Equal(t, isOverdue, invoice.Value.IsOverdue)
		}
	})
}

func TestBillingSurvivesCrashes(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	_, err := client.Append(t.Context(), "payment-7", eventstore.NoStream, paymentEvents.Encode(Paid{}, Paid{}))
	require.NoError(t, err)

	storage := eventsrc.Memory() // for the targets, so that each run can start afresh
	require.NoError(t, listenertest.Check(t.Context(), listenertest.Model{
		New: func() (*listener.Listener, error) {
			payments := eventsrc.NewStream(storage, "payment", paymentEvents)
			invoices := eventsrc.NewStream(storage, "invoice", invoiceEvents).View(evolveInvoice)
			billing, err := newBilling(t.Context(), client, payments, invoices)
			if err != nil {
				return nil, err
			}
			return billing.Listeners()[0], nil // the listener of the steps
		},
		Empty: func(ctx context.Context) error {
			storage = eventsrc.Memory()
			_, err := storage.Append(ctx, "invoice-7", eventstore.NoStream, invoiceEvents.Encode(Issued{Cents: 500}))
			return err
		},
		Dump: func(ctx context.Context) (rows []string, _ error) {
			page, err := storage.ReadPage(ctx, "invoice-7", 0, 100)
			for _, e := range page.Events {
				rows = append(rows, e.Event.Type+" "+string(e.Event.Data))
			}
			return rows, err
		},
	}))
}

// issueWithRelease runs a release of the saga with the call until it has reacted to new invoices.
func issueWithRelease(t *testing.T, client *eventstore.Client, isSecondRelease bool, cents map[string]int64) {
	t.Helper()
	billing, err := newChargingBilling(t.Context(), client, isSecondRelease)
	require.NoError(t, err)

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, billing.Run(ctx)) })
	defer running.Wait()
	defer stop()

	for stream, amount := range cents {
		_, err = client.Append(ctx, stream, eventstore.NoStream, invoiceEvents.Encode(Issued{Cents: amount}))
		require.NoError(t, err)
	}
	require.NoError(t, billing.WaitIdle(ctx))
}

func TestTheCallStoresOutcomesAndANewStepLeavesThePastAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		issueWithRelease(t, client, false, map[string]int64{"invoice-1": 500, "invoice-2": 5000})
		issueWithRelease(t, client, true, map[string]int64{"invoice-3": 5000})

		stored := func(category string, events *typed.Registry[any], key string) (values []any) {
			for e, err := range eventsrc.NewStream(eventsrc.On(client), category, events).Events(t.Context(), key, eventstore.Start) {
				require.NoError(t, err)
				values = append(values, e.Value)
			}
			return values
		}
		require.Equal(t, []any{Issued{Cents: 500}, Settled{}}, stored("invoice", invoiceEvents, "1"))
		require.Equal(t, []any{Declined{}}, stored("payment", paymentEvents, "2"))
		require.Empty(t, stored("reminder", reminderEvents, "2"))
		require.Equal(t, []any{ReminderRequested{}}, stored("reminder", reminderEvents, "3"))
	})
}
