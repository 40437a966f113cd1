package main

import "github.com/goeventstore/eventstore/typed"

// Stock counts the items of one kind that no order has reserved.
type Stock struct{ Available int }

func evolveStock(s Stock, e typed.Event[StockEvent]) Stock {
	switch v := e.Value.(type) {
	case Stocked:
		s.Available += v.Quantity
	case Reserved:
		s.Available -= v.Quantity
	case Released:
		s.Available += v.Quantity
	}
	return s
}

func (s Stock) reserve(order string, quantity int) []StockEvent {
	if s.Available < quantity {
		return []StockEvent{Refused{Order: order}}
	}
	return []StockEvent{Reserved{Order: order, Quantity: quantity}}
}
