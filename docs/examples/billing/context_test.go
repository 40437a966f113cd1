package billing_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

func userOf(*http.Request) string { return "ann" }

func withMetadata(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := typed.WithMetadata(r.Context(), "user", userOf(r))
		if id := r.Header.Get("X-Correlation-Id"); id != "" {
			ctx = typed.WithMetadata(ctx, typed.KeyCorrelation, id)
		}
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// runUntilIdle runs a saga until it has nothing left to do.
func runUntilIdle(t *testing.T, s *saga.Saga) {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), time.Hour)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()

	require.NoError(t, s.WaitIdle(ctx))
	stop()
	require.NoError(t, <-ended)
}

// lastMetadata returns the type of a stream's last event, with its user, its correlation ID and its causation ID.
func lastMetadata(t *testing.T, client *eventstore.Client, stream string) []string {
	t.Helper()
	e, err := client.LastEvent(t.Context(), stream)
	require.NoError(t, err)

	values := []string{e.Event.Type}
	for _, key := range []string{"user", typed.KeyCorrelation, typed.KeyCausation} {
		var value string
		_, err := typed.Metadata(e, key, &value)
		require.NoError(t, err)
		values = append(values, value)
	}
	return values
}

func TestACorrelationIDFollowsCallsAndStepsButNoDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.Dev(), eventstoretest.InMemory()).Client(t)
		payments := eventsrc.NewStream(eventsrc.On(client), "payment", paymentEvents.MetadataFromContext())
		invoices := eventsrc.NewStream(eventsrc.On(client), "invoice", invoiceEvents.MetadataFromContext()).View(evolveInvoice)
		billing, err := saga.New(t.Context(), client, saga.Config{Name: "billing"},
			saga.Call(invoices, payments, 30*time.Second, chargeCard),
			saga.On(payments, invoices, func(c *saga.Step, e typed.Event[Paid]) { c.Update(invoices, e.StreamKey(), Invoice.settle) }),
			saga.Deadline(invoices, "overdue", Invoice.dueAt, Invoice.markOverdue),
		)
		require.NoError(t, err)

		request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", http.NoBody)
		request.Header.Set("X-Correlation-Id", "checkout-1")
		withMetadata(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			for key, issued := range map[string]Issued{"paid": {Cents: 500}, "declined": {Cents: 5000, Due: time.Now()}} {
				_, err := invoices.Update(r.Context(), key, func(Invoice) ([]any, error) { return []any{issued}, nil })
				assert.NoError(t, err)
			}
		})).ServeHTTP(httptest.NewRecorder(), request)
		require.Equal(t, []string{"issued", "ann", "checkout-1", ""}, lastMetadata(t, client, "invoice-paid"))
		issued, err := client.LastEvent(t.Context(), "invoice-paid")
		require.NoError(t, err)

		time.Sleep(time.Minute)
		runUntilIdle(t, billing)
		paid, err := client.LastEvent(t.Context(), "payment-paid")
		require.NoError(t, err)
		require.Equal(t, []string{"paid", "", "checkout-1", issued.Event.ID.String()}, lastMetadata(t, client, "payment-paid"))
		require.Equal(t, []string{"settled", "", "checkout-1", paid.Event.ID.String()}, lastMetadata(t, client, "invoice-paid"))
		require.Equal(t, []string{"fell-overdue", "", "", ""}, lastMetadata(t, client, "invoice-declined"))
	})
}

func TestADeadlineThatWasMissedRunsAfterTheNextStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.Dev(), eventstoretest.InMemory()).Client(t)
		runInstance := func() {
			payments := eventsrc.NewStream(eventsrc.On(client), "payment", paymentEvents)
			invoices := eventsrc.NewStream(eventsrc.On(client), "invoice", invoiceEvents).View(evolveInvoice)
			billing, err := newBilling(t.Context(), client, payments, invoices)
			require.NoError(t, err)
			runUntilIdle(t, billing)
		}
		runInstance()

		issued := invoiceEvents.Encode(Issued{Cents: 500, Due: time.Now().Add(30 * time.Minute)})
		_, err := client.Append(t.Context(), "invoice-7", eventstore.NoStream, issued)
		require.NoError(t, err)
		runInstance()
		require.Equal(t, "issued", lastMetadata(t, client, "invoice-7")[0])

		time.Sleep(24 * time.Hour)
		runInstance()
		require.Equal(t, "fell-overdue", lastMetadata(t, client, "invoice-7")[0])
	})
}
