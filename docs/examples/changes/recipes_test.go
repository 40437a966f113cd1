package changes_test

import (
	"context"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/formattest"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

// firstPaid is Paid in the first release.
type firstPaid struct{ Cents int64 }

type Paid struct {
	Cents int64
	Tip   int64 // new, and 0 in old events
}

type Refunded struct{ Cents int64 }

type paidInDollars struct{ Dollars float64 }

// Corrected has both amounts, so that no reader has to look up the wrong event.
type Corrected struct {
	Event   int64 // the number of the wrong event
	Was, Is int64
}

func (p firstPaid) change() (was, is int64)     { return 0, p.Cents }
func (p Paid) change() (was, is int64)          { return 0, p.Cents + p.Tip }
func (r Refunded) change() (was, is int64)      { return r.Cents, 0 }
func (p paidInDollars) change() (was, is int64) { return 0, int64(math.Round(p.Dollars * 100)) }
func (c Corrected) change() (was, is int64)     { return c.Was, c.Is }

var (
	registry = typed.NewRegistry[payment]
	first    = release{events: registry(typed.JSON[firstPaid]("paid")), pays: firstPaid{100}}
)

// readersFirst deploys both releases of a change, rolls the second back, and deploys it again.
func (s *shop) readersFirst(reads, writes release) {
	s.t.Helper()
	before := s.release
	for _, r := range []release{reads, before, reads, writes, reads, writes} {
		s.deploy(r)
		s.requireAgreement()
	}
	s.requireAgreementForGood()
}

func TestAddAField(t *testing.T) {
	events := registry(typed.JSON[Paid]("paid"))
	require.Equal(t, []string{
		`+ "paid".tip integer`,
	}, addedBy(t, first.events, events))
	inShop(t, first, func(_ *testing.T, s *shop) {
		s.readersFirst(release{events: events, pays: Paid{Cents: 200}}, release{events: events, pays: Paid{Cents: 200, Tip: 30}})
	})
}

func TestAnOldReleaseIgnoresANewFieldWithoutAnError(t *testing.T) {
	inShop(t, first, func(t *testing.T, s *shop) {
		s.deploy(release{events: registry(typed.JSON[Paid]("paid")), pays: Paid{Cents: 200, Tip: 30}})
		require.Equal(t, []int64{10, 20, 10, 20, 10, 23}, s.results().fees)
	})
}

func TestAddAType(t *testing.T) {
	events := registry(typed.JSON[firstPaid]("paid"), typed.JSON[Refunded]("refunded"))
	inShop(t, first, func(_ *testing.T, s *shop) {
		s.readersFirst(release{events: events, pays: firstPaid{200}}, release{events: events, pays: Refunded{30}})
		s.requireUnreadableFor(first)
	})
}

func TestRenameAnEvent(t *testing.T) {
	reads := registry(
		typed.JSON("paid", typed.FormerName[Paid]("payment-received")),
	)
	writes := registry(
		typed.JSON("payment-received", typed.FormerName[Paid]("paid")),
	)
	require.Equal(t, []string{
		`+ "payment-received" object`,
		`+ "payment-received".cents integer`,
		`+ "payment-received".tip integer`,
	}, addedBy(t, registry(typed.JSON[Paid]("paid")), reads, writes))
	inShop(t, first, func(_ *testing.T, s *shop) {
		s.readersFirst(release{events: reads, pays: Paid{Cents: 200}}, release{events: writes, pays: Paid{Cents: 300}})
		s.requireUnreadableFor(first)
	})
}

var (
	inDollars = release{events: registry(typed.JSON[paidInDollars]("paid")), pays: paidInDollars{2.5}}
	inCents   = release{events: registry(upcastsDollars...), pays: Paid{Cents: 300}}

	upcastsDollars = []typed.Type{
		typed.JSON("paid.v2", typed.Formerly("paid", func(old paidInDollars) (Paid, error) {
			return Paid{Cents: int64(math.Round(old.Dollars * 100))}, nil
		})),
	}
)

func TestChangeTheFormatOfAnEvent(t *testing.T) {
	reads := registry(
		typed.JSON("paid", typed.Formerly("paid.v2", func(next Paid) (paidInDollars, error) {
			return paidInDollars{Dollars: float64(next.Cents) / 100}, nil
		})),
	)
	require.Equal(t, []string{
		`+ "paid.v2" object`,
		`+ "paid.v2".cents integer`,
		`+ "paid.v2".tip integer`,
	}, addedBy(t, inDollars.events, reads, inCents.events))
	inShop(t, inDollars, func(_ *testing.T, s *shop) {
		s.readersFirst(release{events: reads, pays: paidInDollars{1.1}}, inCents)
		s.requireUnreadableFor(inDollars)
	})
}

// These events of a saga contain a payment.
type (
	confirmedInDollars struct{ Paid paidInDollars }
	Confirmed          struct{ Paid Paid }
)

func (c confirmedInDollars) change() (was, is int64) { return c.Paid.change() }
func (c Confirmed) change() (was, is int64)          { return c.Paid.change() }

var confirmsDollars = release{events: registry(typed.JSON[confirmedInDollars]("confirmed")), pays: confirmedInDollars{paidInDollars{2.5}}}

func TestChangeATypeThatAnotherEventContains(t *testing.T) {
	reads := confirmsDollars
	reads.events = registry(typed.JSON("confirmed", typed.Formerly("confirmed.v2", func(next Confirmed) (confirmedInDollars, error) {
		return confirmedInDollars{paidInDollars{Dollars: float64(next.Paid.Cents) / 100}}, nil
	})))
	writes := release{pays: Confirmed{Paid{Cents: 300}}, events: registry(
		typed.JSON("confirmed.v2", typed.Formerly("confirmed", func(old confirmedInDollars) (Confirmed, error) {
			return Confirmed{Paid: Paid{Cents: int64(math.Round(old.Paid.Dollars * 100))}}, nil
		})),
	)}
	require.Contains(t, addedBy(t, confirmsDollars.events, reads.events, writes.events), `+ "confirmed.v2".paid.cents integer`)
	inShop(t, confirmsDollars, func(_ *testing.T, s *shop) {
		s.readersFirst(reads, writes)
		s.requireUnreadableFor(confirmsDollars)
	})
}

func TestAnUpcasterDoesNotReachACopyInAnotherEvent(t *testing.T) {
	careless := release{events: registry(append(slices.Clone(upcastsDollars), typed.JSON[Confirmed]("confirmed"))...)}
	inShop(t, confirmsDollars, func(t *testing.T, s *shop) {
		order, err := s.start(careless).orders.Get(t.Context(), "7")
		require.NoError(t, err)
		require.Equal(t, Order{Cents: 0}, order.Value)
	})
	file := formattest.Release(t, registry(typed.JSON[paidInDollars]("paid"), typed.JSON[confirmedInDollars]("confirmed")))
	require.Contains(t, formattest.Failure(careless.events, file), shown(t, `- "confirmed"`))
}

func TestRemoveAField(t *testing.T) {
	ignoresTips := release{events: registry(typed.JSON[Paid]("paid")), pays: Paid{Cents: 200}}
	file := formattest.Release(t, ignoresTips.events)
	lost := shown(t, `- "paid".tip`)
	require.Contains(t, formattest.Failure(first.events, file), lost)

	content, err := os.ReadFile(file)
	require.NoError(t, err)
	dropped := strings.Replace(string(content), strings.TrimPrefix(lost, "- "), shown(t, "dropped "), 1)
	require.NoError(t, os.WriteFile(file, []byte(dropped), 0o600))
	first.events.CheckFormats(t, file)
	require.Contains(t, formattest.Failure(ignoresTips.events, file), "were dropped")

	inShop(t, ignoresTips, func(_ *testing.T, s *shop) {
		s.deploy(first, ignoresTips, first)
		s.requireAgreementForGood()
	})
}

func TestChangeAState(t *testing.T) {
	counting := first
	counting.counts = true
	inShop(t, first, func(t *testing.T, s *shop) {
		s.deploy(counting)
		require.Less(t, s.results().order.Payments, s.want.Payments, "without a new Version")
	})
	counting.version++
	inShop(t, first, func(_ *testing.T, s *shop) {
		for _, r := range []release{counting, first, counting} {
			s.deploy(r)
			s.requireAgreement()
		}
		s.requireAgreementForGood()
	})
}

func TestChangeAnUpcaster(t *testing.T) {
	dropsCents := inCents
	dropsCents.events = registry(typed.JSON("paid.v2", typed.Formerly("paid", func(old paidInDollars) (Paid, error) {
		return Paid{Cents: int64(old.Dollars) * 100}, nil
	})))
	fixed := inCents
	fixed.version, fixed.model = 1, "paid-v2"
	require.Empty(t, addedBy(t, dropsCents.events, fixed.events))
	inShop(t, dropsCents, func(t *testing.T, s *shop) {
		s.store("paid", `{"Dollars":2.5}`)
		s.expect(250)
		s.wantFees[1] = 20 // a stored reaction never changes
		s.pay(s.replica)
		s.catchUp(s.replica)
		s.deploy(inCents)
		require.Equal(t, s.want.Cents-50, s.results().order.Cents, "without a new Version")

		s.deploy(fixed, dropsCents)
		require.Equal(t, s.want.Cents-50, s.results().order.Cents, "after a rollback")
		s.deploy(fixed)
		s.requireAgreementForGood()
		for range 2 {
			require.NoError(t, correctFee(t.Context(), s.fees))
		}
		s.wantFees = append(s.wantFees, 250/10-20)
		s.requireAgreementForGood()
	})
}

func correctFee(ctx context.Context, fees *eventsrc.Stream[Credited]) error {
	_, err := fees.Save(ctx, "house", fees.Insert(Credited{Cents: 25 - 20}).With(eventsrc.Once("correct/order-7/1")))
	return err
}

// withInvoicing adds the step of a later release.
func withInvoicing(rules []saga.Rule, orders saga.Category, invoices *eventsrc.Stream[Credited]) []saga.Rule {
	type Paid = firstPaid

	rules = append(rules, saga.On(orders, invoices, func(c *saga.Step, e typed.Event[Paid]) {
		c.Append(invoices, "house", []Credited{{Cents: e.Value.Cents / 10}})
	}))
	return rules
}

func TestAddAStepToASaga(t *testing.T) {
	added := release{events: first.events, pays: firstPaid{200}, hasInvoices: true}
	inShop(t, first, func(t *testing.T, s *shop) {
		s.deploy(added)
		s.awaitSaga()
		s.deploy(first)
		require.Less(t, len(s.credits("invoice-house")), len(s.wantFees[1:]), "during the rollback")

		s.deploy(added)
		s.awaitSaga()
		require.Equal(t, s.wantFees[1:], s.credits("invoice-house"))

		s.requireAgreementForGood()
		require.Equal(t, s.wantFees[1:], s.credits("invoice-house"), "a replay leaves the past alone too")
	})
}

func TestARestartBesideAStuckNewStep(t *testing.T) {
	fixed := release{events: first.events, pays: firstPaid{200}, hasInvoices: true}
	faulty := fixed
	faulty.isFaulty = true
	inShop(t, first, func(t *testing.T, s *shop) {
		old := s.replica
		s.replica = s.start(faulty)
		s.pay(s.replica)
		old.stop()
		time.Sleep(time.Minute)
		require.Equal(t, "1@order-7", s.listeners[1].Status().Stuck)

		s.stop()
		stopped := time.Now()
		s.replica = s.start(faulty)
		s.pay(s.replica)
		second := s.start(faulty)
		s.pay(second)
		require.Less(t, time.Since(stopped), 5*time.Second, "until both replicas take requests")
		second.stop()

		s.deploy(fixed)
		s.requireAgreementForGood()
		require.Equal(t, s.wantFees[1:], s.credits("invoice-house"))
	})
}

func TestFixAnEventThatCannotBeDecoded(t *testing.T) {
	replacing := release{events: registry(typed.JSON[Paid]("paid")), pays: Paid{Cents: 200}, mends: true}
	for name, tt := range map[string]struct {
		eventType, data string
		fixed           release
	}{
		"a wrong shape": {"paid", wrongShape, replacing},
		"a wrong name": {
			"paiid", `{"Cents":250}`, release{events: registry(typed.JSON("paid", typed.FormerName[firstPaid]("paiid"))), pays: first.pays},
		},
		"no JSON": {"paid", notJSON, replacing},
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, first, func(t *testing.T, s *shop) {
				s.store(tt.eventType, tt.data)
				s.expect(250)
				s.store("paid", `{"Cents":400}`)
				s.expect(400)
				time.Sleep(time.Minute)
				for _, l := range s.listeners {
					require.Equal(t, "1@order-7", l.Status().Stuck)
				}

				s.replaceWith(s.start(tt.fixed)) // which gets ready beside the old one
				s.requireAgreementForGood()
				for order, err := range s.orders.Follow(t.Context(), "7", eventstore.At(1)) {
					require.NoError(t, err)
					require.EqualValues(t, 350, order.Value.Cents)
					break
				}
				s.requireUnreadableFor(first)

				s.store("paid", `{"Cents":"9.99"}`)
				_, err := s.orders.Get(t.Context(), "7")
				require.ErrorAs(t, err, new(*typed.DecodeError), "another bad event is not lost")
			})
		})
	}
}

func correctPayment(ctx context.Context, orders *eventsrc.View[payment, Order]) error {
	_, err := orders.Update(ctx, "7", func(Order) ([]payment, error) {
		return []payment{Corrected{Event: 1, Was: 2505, Is: 250}}, nil
	}, eventsrc.Once("correct/order-7/1"))
	return err
}

func TestCorrectAWrongEvent(t *testing.T) {
	correcting := release{events: registry(typed.JSON[firstPaid]("paid"), typed.JSON[Corrected]("payment-corrected")), pays: first.pays}
	require.Equal(t, []string{
		`+ "payment-corrected" object`,
		`+ "payment-corrected".event integer`,
		`+ "payment-corrected".is integer`,
		`+ "payment-corrected".was integer`,
	}, addedBy(t, first.events, correcting.events))
	inShop(t, first, func(t *testing.T, s *shop) {
		s.store("paid", `{"Cents":2505}`)
		s.expect(2505)
		s.deploy(correcting, first, correcting)
		for range 2 {
			require.NoError(t, correctPayment(t.Context(), s.orders))
		}
		s.expect(250 - 2505)
		s.requireAgreementForGood()
		s.requireUnreadableFor(first)
	})
}
