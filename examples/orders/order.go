package main

import "github.com/goeventstore/eventstore/typed"

// Order remembers what was ordered, and whether it is waiting for its payment.
type Order struct {
	Item          string
	Quantity      int
	AwaitsPayment bool
}

func evolveOrder(o Order, e typed.Event[OrderEvent]) Order {
	switch v := e.Value.(type) {
	case Placed:
		o.Item = v.Item
		o.Quantity = v.Quantity
	case PaymentRequested:
		o.AwaitsPayment = true
	case Confirmed, Canceled:
		o.AwaitsPayment = false
	}
	return o
}

func (Order) requestPayment() []OrderEvent { return []OrderEvent{PaymentRequested{}} }
func (Order) reject() []OrderEvent         { return []OrderEvent{Rejected{}} }

func (o Order) confirm() []OrderEvent {
	if !o.AwaitsPayment {
		return []OrderEvent{RefundRequested{}}
	}
	return []OrderEvent{Confirmed{}}
}

func (o Order) cancel() []OrderEvent {
	if !o.AwaitsPayment { // the order holds no items, or has paid for them
		return []OrderEvent{DeclineIgnored{}}
	}
	return []OrderEvent{Canceled{Item: o.Item, Quantity: o.Quantity}}
}
