// Package billing_test gives the first saga of how-to/sagas.md a deadline, a call and a further step. It also has the
// tests of a saga in how-to/test-a-service.md.
package billing_test

import (
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

type (
	Issued struct {
		Cents int64
		Due   time.Time
	}
	Settled     struct{}
	FellOverdue struct{}
)

var invoiceEvents = typed.NewRegistry[any](
	typed.JSON[Issued]("issued"), typed.JSON[Settled]("settled"), typed.JSON[FellOverdue]("fell-overdue"),
)

type Invoice struct {
	Due       time.Time
	IsOpen    bool
	IsOverdue bool
}

func evolveInvoice(i Invoice, e typed.Event[any]) Invoice {
	switch v := e.Value.(type) {
	case Issued:
		i.Due = v.Due
		i.IsOpen = true
	case Settled:
		i.IsOpen = false
	case FellOverdue:
		i.IsOverdue = true
	}
	return i
}

// dueAt says when the deadline is due. The zero time means never.
func (i Invoice) dueAt() time.Time {
	if !i.IsOpen || i.IsOverdue {
		return time.Time{}
	}
	return i.Due
}

// markOverdue decides what to store when that time has come. Its argument is the current time.
func (Invoice) markOverdue(time.Time) []any { return []any{FellOverdue{}} }

func (i Invoice) settle() []any {
	if !i.IsOpen {
		return nil
	}
	return []any{Settled{}}
}

func newBilling(
	ctx context.Context, client *eventstore.Client, payments saga.Category, invoices *eventsrc.View[any, Invoice],
) (*saga.Saga, error) {
	return saga.New(ctx, client, saga.Config{Name: "billing"},
		saga.On(payments, invoices, func(c *saga.Step, e typed.Event[Paid]) {
			c.Update(invoices, e.StreamKey(), Invoice.settle)
		}),
		saga.Deadline(invoices, "overdue", Invoice.dueAt, Invoice.markOverdue),
	)
}

type (
	Paid     struct{}
	Declined struct{}
)

var paymentEvents = typed.NewRegistry[any](typed.JSON[Paid]("paid"), typed.JSON[Declined]("declined"))

func chargeCard(ctx context.Context, e typed.Event[Issued], idempotencyKey string) (any, error) {
	err := askBank(ctx, idempotencyKey, e.StreamKey(), e.Value.Cents)
	switch {
	case errors.Is(err, errCardDeclined):
		return Declined{}, nil // an outcome, which is stored
	case err != nil:
		return nil, err // an outage, so the call is retried
	}
	return Paid{}, nil
}

var errCardDeclined = errors.New("the card is declined")

// askBank stands for the API of a payment provider.
func askBank(_ context.Context, _, _ string, cents int64) error {
	if cents > 1000 {
		return errCardDeclined
	}
	return nil
}

type ReminderRequested struct{}

var reminderEvents = typed.NewRegistry[any](typed.JSON[ReminderRequested]("reminder-requested"))

// newChargingBilling returns the saga with the call. The second release also requests reminders.
func newChargingBilling(ctx context.Context, client *eventstore.Client, isSecondRelease bool) (*saga.Saga, error) {
	payments := eventsrc.NewStream(eventsrc.On(client), "payment", paymentEvents)
	invoices := eventsrc.NewStream(eventsrc.On(client), "invoice", invoiceEvents).View(evolveInvoice)

	rules := []saga.Rule{
		saga.Call(invoices, payments, 30*time.Second, chargeCard),
		saga.On(payments, invoices, func(c *saga.Step, e typed.Event[Paid]) {
			c.Update(invoices, e.StreamKey(), Invoice.settle)
		}),
		saga.Deadline(invoices, "overdue", Invoice.dueAt, Invoice.markOverdue),
	}

	if isSecondRelease {
		reminders := eventsrc.NewStream(eventsrc.On(client), "reminder", reminderEvents)
		rules = append(rules, saga.On(payments, reminders, func(c *saga.Step, e typed.Event[Declined]) {
			c.Append(reminders, e.StreamKey(), []any{ReminderRequested{}})
		}))
	}
	return saga.New(ctx, client, saga.Config{Name: "billing"}, rules...)
}
