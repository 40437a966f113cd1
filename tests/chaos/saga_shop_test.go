package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

// This file has the application that the tests of sagas run, and the systems that it calls.

// shopFact is the body of every event of the shop.
type shopFact struct {
	Command string    `json:"command,omitempty"` // the name of the command or call that has stored the event
	Cause   string    `json:"cause,omitempty"`   // the event that it answers, such as "3@order-7"
	Text    string    `json:"text,omitempty"`
	Release int       `json:"release,omitempty"`
	At      time.Time `json:"at,omitzero"`
}

type (
	// Users store these events.
	shopPlaced   shopFact // Text is the article
	shopMoved    shopFact // sets the time of an order, or cancels it
	shopBilled   shopFact
	shopReturned shopFact
	shopMuted    shopFact
	shopUnmuted  shopFact
	shopStocked  shopFact
	shopNotified shopFact // comes from a webhook, which repeats itself
	shopDeployed shopFact // Text is beforeNew or afterNew

	// Steps and calls store these events.
	shopReserved shopFact
	shopCharged  shopFact // Text is the idempotency key
	shopServed   shopFact // Text is the idempotency key
	shopPaid     shopFact
	shopRefused  shopFact
	shopExtended shopFact
	shopNoted    shopFact

	// Deadlines store these events.
	shopExpired  shopFact
	shopReminded shopFact
	shopRenewed  shopFact
)

var shopEvents = typed.NewRegistry[any](
	typed.JSON[shopPlaced]("placed"), typed.JSON[shopMoved]("moved"), typed.JSON[shopBilled]("billed"),
	typed.JSON[shopReturned]("returned"), typed.JSON[shopMuted]("muted"), typed.JSON[shopUnmuted]("unmuted"),
	typed.JSON[shopStocked]("stocked"), typed.JSON[shopNotified]("notified"), typed.JSON[shopDeployed]("deployed"),
	typed.JSON[shopReserved]("reserved"), typed.JSON[shopCharged]("charged"), typed.JSON[shopServed]("served"),
	typed.JSON[shopPaid]("paid"), typed.JSON[shopRefused]("refused"), typed.JSON[shopExtended]("extended"),
	typed.JSON[shopNoted]("noted"), typed.JSON[shopExpired]("expired"), typed.JSON[shopReminded]("reminded"),
	typed.JSON[shopRenewed]("renewed"),
)

var shopCategories = eventstore.Category("order").Or("stock", "hook", "deploy", "plan", "payment", "mail", "ledger", "audit", "invoice")

// The releases of the shop.
const (
	firstRelease    = 1
	addingRelease   = 2 // adds two steps, a call to a new target, and a call to a target that has one
	removingRelease = 3 // is addingRelease without the step "audit"
	earlierRelease  = 4 // is addingRelease with another function for the deadline "remind"
)

const (
	beforeNew = "before New"
	afterNew  = "after New"

	reminderLead        = 12 * time.Second
	earlierReminderLead = 20 * time.Second
	renewalPeriod       = 7 * time.Second
	renewals            = 12
)

type shopOrder struct {
	Due     time.Time // zero while the order is closed
	IsMuted bool
}

func (o shopOrder) evolve(e typed.Event[any]) shopOrder {
	switch v := e.Value.(type) {
	case shopMoved:
		o.Due = v.At
	case shopExtended:
		o.Due = v.At
	case shopPaid, shopExpired:
		o.Due = time.Time{}
	case shopMuted:
		o.IsMuted = true
	case shopUnmuted:
		o.IsMuted = false
	}
	return o
}

func (o shopOrder) due() time.Time { return o.Due }

func (o shopOrder) reminder() time.Time { return o.Due.Add(-reminderLead) }

func (o shopOrder) earlierReminder() time.Time { return o.Due.Add(-earlierReminderLead) }

// shopSubscription has the recurring deadline.
type shopSubscription struct {
	Next     time.Time
	Renewals int
}

func (s shopSubscription) evolve(e typed.Event[any]) shopSubscription {
	switch v := e.Value.(type) {
	case shopMoved:
		s.Next = v.At
	case shopRenewed:
		s.Next = v.At
		s.Renewals++
	}
	return s
}

func (s shopSubscription) due() time.Time { return s.Next }

func (s shopSubscription) renew(time.Time) []any {
	if s.Renewals == renewals-1 {
		return []any{shopRenewed{}}
	}
	return []any{shopRenewed{At: s.Next.Add(renewalPeriod)}}
}

func evolveStock(count int, e typed.Event[any]) int {
	if _, isStocked := e.Value.(shopStocked); isStocked {
		return count + 1
	}
	return count - 1
}

// shop is the application in one process.
type shop struct {
	release   int
	client    *eventstore.Client
	providers *shopProviders
	isDead    func() bool
	onBilled  func() // is called whenever the step "book" lists its commands
}

func (s *shop) stream(category string) *eventsrc.Stream[any] {
	return eventsrc.NewStream(eventsrc.On(s.client), category, shopEvents)
}

func answerTo[T any](e typed.Event[T], command string) shopFact {
	return shopFact{Command: command, Cause: fmt.Sprintf("%d@%s", e.Event.Number, e.Event.Stream)}
}

func (s *shop) rules() []saga.Rule {
	orders := eventsrc.NewView(s.stream("order"), eventsrc.ViewConfig[any, shopOrder]{Evolve: shopOrder.evolve})
	stocks := eventsrc.NewView(s.stream("stock"), eventsrc.ViewConfig[any, int]{Evolve: evolveStock})
	payments := s.stream("payment")

	rules := slices.Concat(s.commonSteps(orders, stocks, payments), s.deadlines(orders))
	if s.release != removingRelease {
		rules = append(rules, noteStep[shopReserved](stocks, s.stream("audit"), "audit"))
	}
	if s.release == firstRelease {
		return rules
	}

	invoices := s.stream("invoice")
	return append(rules,
		noteStep[shopBilled](orders, invoices, "invoice"),
		noteStep[shopDeployed](s.stream("deploy"), invoices, "license"),
		saga.Call(orders, payments, shopCallTimeout, shopCall[shopReturned](s, "refund")),
		saga.Call(orders, s.stream("mail"), shopCallTimeout, shopCall[shopBilled](s, "mail")),
	)
}

// commonSteps returns the steps and calls that all releases have.
func (s *shop) commonSteps(orders *eventsrc.View[any, shopOrder], stocks *eventsrc.View[any, int], payments *eventsrc.Stream[any]) []saga.Rule {
	ledgers := s.stream("ledger")
	return []saga.Rule{
		saga.On(orders, stocks, func(c *saga.Step, e typed.Event[shopPlaced]) {
			c.Update(stocks, e.Value.Text, func(count int) []any {
				if count == 0 {
					return nil
				}
				return []any{shopReserved(answerTo(e, "reserve"))}
			})
		}),
		saga.On(orders, ledgers, func(c *saga.Step, e typed.Event[shopBilled]) {
			s.onBilled()
			c.Append(ledgers, "house", []any{shopNoted(answerTo(e, "debit"))})
			c.Append(ledgers, "house", []any{shopNoted(answerTo(e, "credit"))})
		}),
		saga.On(payments, orders, func(c *saga.Step, e typed.Event[shopCharged]) {
			c.Update(orders, e.StreamKey(), func(o shopOrder) []any {
				if o.Due.IsZero() {
					return []any{shopRefused(answerTo(e, "confirm"))}
				}
				return []any{shopPaid(answerTo(e, "confirm"))}
			})
		}),
		saga.On(s.stream("hook"), orders, func(c *saga.Step, e typed.Event[shopNotified]) {
			c.Update(orders, e.StreamKey(), func(o shopOrder) []any {
				if o.Due.IsZero() {
					return nil
				}
				extended := answerTo(e, "extend")
				extended.At = o.Due.Add(4 * time.Second)
				return []any{shopExtended(extended)}
			}, saga.OncePerStream())
		}),
		saga.Call(orders, payments, shopCallTimeout, shopCall[shopBilled](s, "charge")),
	}
}

func (s *shop) deadlines(orders *eventsrc.View[any, shopOrder]) []saga.Rule {
	plans := eventsrc.NewView(s.stream("plan"), eventsrc.ViewConfig[any, shopSubscription]{Evolve: shopSubscription.evolve})
	reminder := shopOrder.reminder
	if s.release == earlierRelease {
		reminder = shopOrder.earlierReminder
	}

	return []saga.Rule{
		saga.Deadline(plans, "renew", shopSubscription.due, shopSubscription.renew),
		saga.Deadline(orders, "expire", shopOrder.due, func(shopOrder, time.Time) []any { return []any{shopExpired{}} }),
		// A reminder leaves its time as it was, so only the saga keeps it from being repeated.
		saga.Deadline(orders, "remind", reminder, func(o shopOrder, _ time.Time) []any {
			if o.IsMuted {
				return nil
			}
			return []any{shopReminded{Release: s.release}}
		}),
	}
}

// noteStep answers each event with one event under the same key.
func noteStep[T any](from saga.Category, to *eventsrc.Stream[any], command string) saga.Rule {
	return saga.On(from, to, func(c *saga.Step, e typed.Event[T]) {
		c.Append(to, e.StreamKey(), []any{shopNoted(answerTo(e, command))})
	})
}

const shopCallTimeout = 10 * time.Second

var errProviderDown = errors.New("the provider is down")

func shopCall[T any](s *shop, command string) func(context.Context, typed.Event[T], string) (any, error) {
	return func(_ context.Context, e typed.Event[T], idempotencyKey string) (any, error) {
		if s.isDead() {
			return nil, eventstore.ErrClosed
		}

		outcome := answerTo(e, command)
		outcome.Text = idempotencyKey
		if err := s.providers.serve(outcome, e.StreamKey()); err != nil {
			return nil, err
		}

		if command == "charge" {
			return shopCharged(outcome), nil
		}
		return shopServed(outcome), nil
	}
}

// shopProviders are the bank and the mailer.
type shopProviders struct {
	began   time.Time
	outages []providerOutage

	mu       sync.Mutex
	requests []providerRequest
}

// providerOutage is a period in which a provider fails for an order, or for all orders if that is empty.
type providerOutage struct {
	isMailer    bool
	order       string
	from, until time.Duration
}

type providerRequest struct {
	shopFact
	order    string
	at       time.Time
	isServed bool
}

func (p *shopProviders) serve(outcome shopFact, order string) error {
	now := time.Since(p.began)
	isDown := slices.ContainsFunc(p.outages, func(o providerOutage) bool {
		isAffected := o.order == "" || o.order == order
		return isAffected && o.isMailer == (outcome.Command == "mail") && o.from <= now && now < o.until
	})

	p.mu.Lock()
	p.requests = append(p.requests, providerRequest{shopFact: outcome, order: order, at: time.Now(), isServed: !isDown})
	count := len(p.requests)
	p.mu.Unlock()

	if isDown {
		return errProviderDown
	}
	time.Sleep(time.Duration(count%4) * 300 * time.Millisecond) // a process can die between the effect and its outcome
	return nil
}

func (p *shopProviders) received() []providerRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.requests)
}
