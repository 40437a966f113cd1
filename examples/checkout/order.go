package main

import (
	"time"

	"github.com/goeventstore/eventstore/typed"
)

// Paid is the event of a payment. Store it once, and only for an order that was placed: the process manager uses Order as a key.
type Paid struct {
	Order string
	Cents int64
	At    time.Time
}

// Placed opens an order.
type Placed struct {
	Seller string
	Due    time.Time
}

// Confirmed closes an order that was paid.
type Confirmed struct {
	Seller string
	Cents  int64
	PaidAt time.Time
}

// Expired closes an order that was still unpaid when the job found it overdue.
type Expired struct{}

// PaymentRefused records that an order was not open for a payment, which must be refunded.
type PaymentRefused struct{ Payment string }

// Credited is the event of an account.
type Credited struct{ Cents int64 }

var events = typed.NewRegistry[any](
	typed.JSON[Paid]("paid"), typed.JSON[Placed]("placed"), typed.JSON[Confirmed]("confirmed"),
	typed.JSON[PaymentRefused]("payment-refused"), typed.JSON[Expired]("expired"), typed.JSON[Credited]("credited"),
)

// Order is open until it is confirmed or expires.
type Order struct {
	Placed
	IsOpen bool
}

func evolve(o Order, e typed.Event[any]) Order {
	switch v := e.Value.(type) {
	case Placed:
		o = Order{Placed: v, IsOpen: true}
	case Confirmed, Expired:
		o.IsOpen = false
	}
	return o
}
