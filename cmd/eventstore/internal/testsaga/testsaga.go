// Package testsaga has the saga of an auction house, for the tests of the commands and the web UI. No program links it.
package testsaga

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

// The events of the categories lot, payment and mail.
type (
	// Opened sets the deadline of a lot. It does not undo Closed.
	Opened struct{ Ends time.Time }
	// Won causes a call to the bank.
	Won struct{}
	// Withdrawn keeps a lot from being sold, until the next Opened.
	Withdrawn struct{}
	// Closed is the decision of the deadline. It leaves the time of the lot as it is.
	Closed struct{}
	// Charged is the outcome of the call.
	Charged struct{}
	// Sold is the decision of the step that answers Charged.
	Sold struct{}
	// Mailed is the command of the step that answers Won.
	Mailed struct{}
)

var events = typed.NewRegistry[any](
	typed.JSON[Opened]("opened"), typed.JSON[Won]("won"), typed.JSON[Withdrawn]("withdrawn"), typed.JSON[Closed]("closed"),
	typed.JSON[Charged]("charged"), typed.JSON[Sold]("sold"), typed.JSON[Mailed]("mailed"),
)

type lot struct {
	ends        time.Time
	isWithdrawn bool
}

func (l lot) evolve(e typed.Event[any]) lot {
	switch e := e.Value.(type) {
	case Opened:
		return lot{ends: e.Ends}
	case Withdrawn:
		l.isWithdrawn = true
	}
	return l
}

func (l lot) sell() []any {
	if l.isWithdrawn {
		return nil
	}
	return []any{Sold{}}
}

// Faults make the rules of all replicas fail.
type Faults struct {
	BankIsDown  atomic.Bool
	SellPanics  atomic.Bool
	ClosePanics atomic.Bool
}

// House has the aggregates of one replica.
type House struct {
	Charges atomic.Int64 // counts the calls that have succeeded

	faults          *Faults
	lots            *eventsrc.View[any, lot]
	payments, mails *eventsrc.Stream[any]
}

// New returns the aggregates on the server of a client.
func New(c *eventstore.Client, faults *Faults) *House {
	return &House{
		faults:   faults,
		lots:     eventsrc.NewStream(eventsrc.On(c), "lot", events).View(lot.evolve),
		payments: eventsrc.NewStream(eventsrc.On(c), "payment", events),
		mails:    eventsrc.NewStream(eventsrc.On(c), "mail", events),
	}
}

// Add stores events of a lot.
func (h *House) Add(ctx context.Context, key string, events ...any) error {
	_, err := h.lots.Update(ctx, key, func(lot) ([]any, error) { return events, nil })
	return err
}

// Charge returns the call, whose listener is SAGA/to-payment.
func (h *House) Charge() saga.Rule {
	return saga.Call(h.lots, h.payments, time.Second, func(context.Context, typed.Event[Won], string) (any, error) {
		if h.faults.BankIsDown.Load() {
			return nil, errors.New("the bank is down")
		}
		h.Charges.Add(1)
		return Charged{}, nil
	})
}

// Sell returns a step that decides on the state of a lot.
func (h *House) Sell() saga.Rule {
	return saga.On(h.payments, h.lots, func(c *saga.Step, e typed.Event[Charged]) {
		if h.faults.SellPanics.Load() {
			panic("cannot sell")
		}
		c.Update(h.lots, e.StreamKey(), lot.sell)
	})
}

// Mail returns a step that needs no state.
func (h *House) Mail() saga.Rule {
	return saga.On(h.lots, h.mails, func(c *saga.Step, e typed.Event[Won]) { c.Append(h.mails, e.StreamKey(), []any{Mailed{}}) })
}

// Close returns the deadline SAGA/lot/due.
func (h *House) Close() saga.Rule {
	return saga.Deadline(h.lots, "due", func(l lot) time.Time { return l.ends }, func(lot, time.Time) []any {
		if h.faults.ClosePanics.Load() {
			panic("cannot close")
		}
		return []any{Closed{}}
	})
}
