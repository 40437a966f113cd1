// Package firstsaga_test has the first saga of how-to/sagas.md. Package billing continues it.
package firstsaga_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

type Paid struct{}

var paymentEvents = typed.NewRegistry[any](typed.JSON[Paid]("paid"))

// Payment is the state of a stream such as payment-7.
type Payment struct{ IsPaid bool }

func evolvePayment(p Payment, e typed.Event[any]) Payment {
	if _, ok := e.Value.(Paid); ok {
		p.IsPaid = true
	}
	return p
}

// pay is the decision of a request, so it can return an error to the caller.
func (p Payment) pay() ([]any, error) {
	if p.IsPaid {
		return nil, errors.New("already paid")
	}
	return []any{Paid{}}, nil
}

type (
	Issued  struct{ Cents int64 }
	Settled struct{}
)

var invoiceEvents = typed.NewRegistry[any](typed.JSON[Issued]("issued"), typed.JSON[Settled]("settled"))

// Invoice is the state of a stream such as invoice-7.
type Invoice struct{ IsOpen bool }

func evolveInvoice(i Invoice, e typed.Event[any]) Invoice {
	switch e.Value.(type) {
	case Issued:
		i.IsOpen = true
	case Settled:
		i.IsOpen = false
	}
	return i
}

// settle is a decision of the saga, so it returns only events.
func (i Invoice) settle() []any {
	if !i.IsOpen {
		return nil
	}
	return []any{Settled{}}
}

func newBilling(
	ctx context.Context, client *eventstore.Client, payments *eventsrc.View[any, Payment], invoices *eventsrc.View[any, Invoice],
) (*saga.Saga, error) {
	return saga.New(ctx, client, saga.Config{Name: "billing"},
		saga.On(payments, invoices, func(c *saga.Step, e typed.Event[Paid]) {
			c.Update(invoices, e.StreamKey(), Invoice.settle)
		}),
	)
}

func run(ctx context.Context, client *eventstore.Client) error {
	payments := eventsrc.NewStream(eventsrc.On(client), "payment", paymentEvents).View(evolvePayment)
	invoices := eventsrc.NewStream(eventsrc.On(client), "invoice", invoiceEvents).View(evolveInvoice)

	billing, err := newBilling(ctx, client, payments, invoices)
	if err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- billing.Run(ctx) }()

	// A service would serve requests here.
	issue := func(Invoice) ([]any, error) { return []any{Issued{Cents: 500}}, nil }
	if _, err := invoices.Update(ctx, "7", issue); err != nil {
		return err
	}
	if _, err := payments.Update(ctx, "7", Payment.pay); err != nil {
		return err
	}

	if err := billing.WaitIdle(ctx); err != nil { // only for examples and tests
		return err
	}
	invoice, err := invoices.Get(ctx, "7")
	if err != nil {
		return err
	}
	fmt.Println("open:", invoice.Value.IsOpen) // open: false

	stop()
	return <-ended
}

func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	srv, err := server.Start(server.Config{})
	exitOnError(err)
	defer srv.Close()

	client, err := eventstore.Connect(ctx, srv.AdminURL())
	exitOnError(err)
	defer client.Close()

	exitOnError(run(ctx, client))
	// Output: open: false
}

func exitOnError(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
