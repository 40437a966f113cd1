package main

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/typed"
)

type checkout struct {
	orders   *eventsrc.View[any, Order]
	accounts *eventsrc.Stream[any]
	manager  *listener.Listener
}

func newCheckout(client *eventstore.Client) (c *checkout, err error) {
	storage := eventsrc.On(client)
	c = &checkout{
		orders:   eventsrc.NewView(eventsrc.NewStream(storage, "order", events), eventsrc.ViewConfig[any, Order]{Evolve: evolve}),
		accounts: eventsrc.NewStream(storage, "account", events),
	}
	c.manager, err = listener.New(client, listener.Config{
		Name:   "checkout",
		Stream: eventstore.AllStreams,
		Where:  eventstore.Category("payment").Or("order"),
		Store:  listener.StreamStore(client, "checkpoint-"),
	}, typed.Handler(events, c.react))
	return c, err
}

func (c *checkout) react(ctx context.Context, e typed.Event[any]) error {
	switch v := e.Value.(type) {
	case Paid:
		_, err := c.orders.Update(ctx, v.Order, func(o Order) ([]any, error) {
			if !o.IsOpen {
				return []any{PaymentRefused{Payment: e.StreamKey()}}, nil
			}
			return []any{Confirmed{Seller: o.Seller, Cents: v.Cents, PaidAt: v.At}}, nil
		}, once("confirm", e.Event))
		return err
	case Confirmed:
		fee := v.Cents / 10
		err := c.credit(ctx, v.Seller, v.PaidAt, v.Cents-fee, once("sale", e.Event))
		if err != nil {
			return err
		}
		return c.credit(ctx, "house", v.PaidAt, fee, once("fee", e.Event))
	}
	return nil
}

// once names one command of one cause. The ID is stored, so never change this function or the name of a step.
func once(step string, cause *eventstore.Event) eventsrc.WriteOption {
	return eventsrc.Once(step + "/" + uuid.NewSHA1(cause.ID, []byte(cause.Stream)).String())
}

// credit gives each owner a stream for each day, so that none grows forever. Never change how the key is made.
func (c *checkout) credit(ctx context.Context, owner string, paidAt time.Time, cents int64, id eventsrc.WriteOption) error {
	key := owner + "/" + paidAt.UTC().Format(time.DateOnly)
	_, err := c.accounts.Save(ctx, key, c.accounts.Insert(Credited{Cents: cents}).With(id))
	return err
}

// expire needs no ID, because an order closes only once.
func (c *checkout) expire(ctx context.Context, order string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // the job tries again later
	defer cancel()
	now := time.Now()
	err := c.manager.CatchUp(ctx) // then each payment that was stored before now has reached its order
	if err != nil {
		return err
	}
	_, err = c.orders.Update(ctx, order, func(o Order) ([]any, error) {
		if !o.IsOpen || now.Before(o.Due) {
			return nil, nil
		}
		return []any{Expired{}}, nil
	})
	return err
}
