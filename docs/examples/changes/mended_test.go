package changes_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// notJSON is the data of the event that mend replaces.
const notJSON = "\xff\x00"

func TestMendingSparesASoundEventWithTheSameNumber(t *testing.T) {
	mending := first
	mending.mends = true
	inShop(t, mending, func(_ *testing.T, s *shop) {
		s.store("paid", `{"Cents":900}`) // event 1 of order-7, as on staging
		s.expect(900)
		s.pay(s.replica)
		s.requireAgreementForGood()
	})
}

func TestTransactAcceptsTheMendedStorage(t *testing.T) {
	ctx := t.Context()
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	broken := eventstore.EventData{ID: brokenID, Type: "paid", Data: []byte(notJSON)}
	_, err := client.Append(ctx, "order-7", eventstore.NoStream, append(first.events.Encode(firstPaid{100}), broken))
	require.NoError(t, err)

	stream := eventsrc.NewStream(mendedOn(client), "order", first.events)
	orders := eventsrc.NewView(stream, eventsrc.ViewConfig[payment, Order]{Evolve: first.evolve})
	_, err = eventsrc.Transact(ctx, mendedOn(client), func(tx *eventsrc.Tx) error {
		from, err := orders.Read(tx, "7")
		if err != nil {
			return err
		}

		orders.Emit(tx, "7", firstPaid{-from.Value.Cents})
		orders.Emit(tx, "8", firstPaid{from.Value.Cents})
		return nil
	})
	require.NoError(t, err)

	to, err := orders.Get(ctx, "8")
	require.NoError(t, err)
	require.Equal(t, Order{Cents: 350}, to.Value)
}
