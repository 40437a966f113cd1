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

func newSaleHandler(storage eventsrc.Storage) listener.Handler {
	sales := eventsrc.NewView(eventsrc.NewStream(storage, "sale", saleEvents), eventsrc.ViewConfig[any, Sale]{Evolve: evolveSale})
	fees := eventsrc.NewStream(storage, "fee", reactions)
	return typed.Handler(saleEvents, func(ctx context.Context, e typed.Event[any]) (err error) {
		once := eventsrc.Once(e.Event.ID.String())
		decide := func(decision func(Sale) []any) {
			_, err = sales.Update(ctx, e.StreamKey(), func(s Sale) ([]any, error) { return decision(s), nil }, once)
		}
		switch v := e.Value.(type) {
		case firstPaid:
			decide(func(Sale) []any { return []any{AmountTaken(v)} })
		case Shipped:
			decide(func(s Sale) []any { return []any{SaleConfirmed{s.Cents}} })
		case Corrected:
			decide(func(s Sale) []any { return s.correct(v) })
		case SaleConfirmed:
			_, err = fees.Save(ctx, "house", fees.Insert(Credited{v.Cents / 10}).With(once))
		case SaleCorrected:
			_, err = fees.Save(ctx, "house", fees.Insert(Credited{v.Is/10 - v.Was/10}).With(once))
		}
		return err
	})
}

func TestACorrectionPassesThroughTheStateOfASaga(t *testing.T) {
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
				_, err := s.client.Append(t.Context(), "order-7", eventstore.NoStream, saleEvents.Encode(tt.causes...))
				require.NoError(t, err)
				cfg := listener.Config{Name: "sales", Stream: eventstore.AllStreams, Where: eventstore.Category("order").Or("sale")}
				for range 2 { // it has no store, so the second run is a replay
					saga, err := listener.New(s.client, cfg, newSaleHandler(eventsrc.On(s.client)))
					require.NoError(t, err)
					ctx, stop := context.WithCancel(t.Context())
					time.AfterFunc(time.Minute, stop)
					require.NoError(t, saga.Run(ctx))
					require.Equal(t, tt.fees, s.credits("fee-house"))
				}
			})
		})
	}
}
