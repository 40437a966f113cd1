package main

import "github.com/goeventstore/eventstore/typed"

// Order remembers what was ordered, what it is waiting for, and a payment that has overtaken the stock's answer.
type Order struct {
	Item          string
	Quantity      int
	AwaitsStock   bool
	AwaitsPayment bool
	PaidEarly     bool
	DeclinedEarly bool
}

func evolveOrder(o Order, e typed.Event[OrderEvent]) Order {
	switch v := e.Value.(type) {
	case Placed:
		o.Item = v.Item
		o.Quantity = v.Quantity
		o.AwaitsStock = true
	case PaidEarly:
		o.PaidEarly = true
	case DeclinedEarly:
		o.DeclinedEarly = true
	case PaymentRequested:
		o.AwaitsStock = false
		o.AwaitsPayment = true
	case Confirmed, Canceled, Rejected:
		o.AwaitsStock = false
		o.AwaitsPayment = false
	}
	return o
}

// confirm returns the events to store when the customer has paid for the order.
func (o Order) confirm() []OrderEvent {
	switch {
	case o.AwaitsStock:
		return []OrderEvent{PaidEarly{}}
	case o.AwaitsPayment:
		return []OrderEvent{Confirmed{}}
	}
	return []OrderEvent{RefundRequested{}}
}

// cancel decides what follows from Declined.
func (o Order) cancel() []OrderEvent {
	switch {
	case o.AwaitsStock:
		return []OrderEvent{DeclinedEarly{}}
	case o.AwaitsPayment:
		return []OrderEvent{Canceled{Item: o.Item, Quantity: o.Quantity}}
	}
	return nil // the order holds no items, or has paid for them
}

// requestPayment decides what follows from Reserved.
func (o Order) requestPayment() []OrderEvent {
	switch {
	case o.PaidEarly:
		return []OrderEvent{Confirmed{}}
	case o.DeclinedEarly:
		return []OrderEvent{Canceled{Item: o.Item, Quantity: o.Quantity}}
	}
	return []OrderEvent{PaymentRequested{}}
}

// reject returns the events to store when the order's items could not be reserved.
func (o Order) reject() []OrderEvent {
	if o.PaidEarly {
		return []OrderEvent{Rejected{}, RefundRequested{}}
	}
	return []OrderEvent{Rejected{}}
}
