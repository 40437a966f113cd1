package changes_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

// This saga keeps the amount of a payment until the goods have shipped, and then credits a fee.

type (
	Shipped        struct{}
	AmountTaken    struct{ Cents int64 }
	AmountReplaced struct{ Cents int64 }
	SaleConfirmed  struct{ Cents int64 }
	SaleCorrected  struct{ Was, Is int64 }
)

var saleEvents = typed.NewRegistry[any](
	typed.JSON[firstPaid]("paid"), typed.JSON[Corrected]("payment-corrected"), typed.JSON[Shipped]("shipped"),
	typed.JSON[AmountTaken]("amount-taken"), typed.JSON[AmountReplaced]("amount-replaced"),
	typed.JSON[SaleConfirmed]("sale-confirmed"), typed.JSON[SaleCorrected]("sale-corrected"),
)

// Sale is the state of the saga.
type Sale struct {
	Cents       int64
	IsConfirmed bool
}

func evolveSale(s Sale, e typed.Event[any]) Sale {
	switch v := e.Value.(type) {
	case AmountTaken:
		s.Cents = v.Cents
	case AmountReplaced:
		s.Cents = v.Cents
	case SaleConfirmed:
		s.IsConfirmed = true
	}
	return s
}

func (s Sale) correct(c Corrected) []any {
	if s.IsConfirmed {
		return []any{SaleCorrected{Was: c.Was, Is: c.Is}} // the saga reacts by crediting the difference
	}
	return []any{AmountReplaced{Cents: c.Is}} // only changes the state, from which the confirmation takes the amount
}

func newSaleSaga(ctx context.Context, client *eventstore.Client) (*saga.Saga, error) {
	storage := eventsrc.On(client)
	orders := eventsrc.NewStream(storage, "order", saleEvents)
	sales := eventsrc.NewStream(storage, "sale", saleEvents).View(evolveSale)
	fees := eventsrc.NewStream(storage, "fee", reactions)

	return saga.New(ctx, client, saga.Config{Name: "sales"},
		saga.On(orders, sales, func(c *saga.Step, e typed.Event[firstPaid]) {
			c.Update(sales, e.StreamKey(), func(Sale) []any { return []any{AmountTaken(e.Value)} })
		}),
		saga.On(orders, sales, func(c *saga.Step, e typed.Event[Shipped]) {
			c.Update(sales, e.StreamKey(), func(s Sale) []any { return []any{SaleConfirmed{s.Cents}} })
		}),
		saga.On(orders, sales, func(c *saga.Step, e typed.Event[Corrected]) {
			c.Update(sales, e.StreamKey(), func(s Sale) []any { return s.correct(e.Value) })
		}),
		saga.On(sales, fees, func(c *saga.Step, e typed.Event[SaleConfirmed]) {
			c.Append(fees, "house", []Credited{{e.Value.Cents / 10}})
		}),
		saga.On(sales, fees, func(c *saga.Step, e typed.Event[SaleCorrected]) {
			c.Append(fees, "house", []Credited{{e.Value.Is/10 - e.Value.Was/10}})
		}),
	)
}

func TestACorrectionGoesThroughTheStateOfASaga(t *testing.T) {
	wrong, correction := firstPaid{2505}, Corrected{Was: 2505, Is: 250}
	for name, tt := range map[string]struct {
		causes []any
		fees   []int64
	}{
		"before the confirmation": {[]any{wrong, correction, Shipped{}}, []int64{25}},
		"after the confirmation":  {[]any{wrong, Shipped{}, correction}, []int64{250, -225}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &shop{t: t, client: eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)}
				sales, err := newSaleSaga(t.Context(), s.client)
				require.NoError(t, err)
				_, err = s.client.Append(t.Context(), "order-7", eventstore.NoStream, saleEvents.Encode(tt.causes...))
				require.NoError(t, err)

				for range 2 { // the second run is a replay
					ctx, stop := context.WithCancel(t.Context())
					time.AfterFunc(time.Minute, stop)
					require.NoError(t, sales.Run(ctx))
					require.Equal(t, tt.fees, s.credits("fee-house"))

					require.NoError(t, listener.StreamStore(s.client, "checkpoint-").Save(t.Context(), "sales", eventstore.Start))
				}
			})
		})
	}
}
