package examples_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

// The code of how-to/atomic-store.md.

type (
	LotEvent  interface{ lotEvent() }
	BidPlaced struct{ Cents int64 }
)

func (BidPlaced) lotEvent() {}

var lotEvents = typed.NewRegistry[LotEvent](typed.JSON[BidPlaced]("bid-placed"))

// Lot is the state of an auction.
type Lot struct{ Highest int64 }

var errTooLow = errors.New("another bid is as high")

func highest(past []typed.Event[LotEvent]) int64 {
	cents := int64(0)
	for _, e := range past {
		if bid, ok := e.Value.(BidPlaced); ok {
			cents = max(cents, bid.Cents)
		}
	}
	return cents
}

func openLots(client *eventstore.Client) (*atomicstore.Store[LotEvent], error) {
	lots, err := atomicstore.New(client, atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents})
	return lots, err
}

func bid(ctx context.Context, lots *atomicstore.Store[LotEvent]) error {
	result, err := lots.StoreIfValid(ctx, "12", BidPlaced{Cents: 900}, func(_ context.Context, past []typed.Event[LotEvent]) error {
		if highest(past) >= 900 {
			return errTooLow
		}
		return nil
	})
	switch {
	case errors.Is(err, errTooLow):
		fmt.Println("rejected, nothing was stored")
	case err != nil:
		return err
	default:
		fmt.Println(len(result.Events), "events in the lot, the new one last")
	}
	return nil
}

func bidWithID(ctx context.Context, lots *atomicstore.Store[LotEvent], validate func(context.Context, []typed.Event[LotEvent]) error) (int, error) {
	result, err := lots.StoreIfValid(ctx, "12", BidPlaced{Cents: 900}, validate, atomicstore.RequestID("bid-4711"))
	return len(result.Events), err
}

func bidFolded(ctx context.Context, client *eventstore.Client) error {
	lots, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[LotEvent, Lot]{
		Config: atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents},
		Fold: func(lot Lot, e typed.Event[LotEvent]) Lot {
			if bid, ok := e.Value.(BidPlaced); ok {
				lot.Highest = max(lot.Highest, bid.Cents)
			}
			return lot
		},
	})
	if err != nil {
		return err
	}
	result, err := lots.StoreIfValid(ctx, "12", BidPlaced{Cents: 950}, func(_ context.Context, lot Lot) error {
		if lot.Highest >= 950 {
			return errTooLow
		}
		return nil
	})
	_ = result
	return err
}

func TestTheAtomicStoreOfTheManual(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	lots, err := openLots(client)
	require.NoError(t, err)
	defer func() { require.NoError(t, lots.Close()) }()
	require.NoError(t, bid(t.Context(), lots))
	require.NoError(t, bid(t.Context(), lots))
	events, err := lots.Events(t.Context(), "12")
	require.NoError(t, err)
	require.Len(t, events, 1)
	for range 2 {
		n, err := bidWithID(t.Context(), lots, func(context.Context, []typed.Event[LotEvent]) error { return nil })
		require.NoError(t, err)
		require.Equal(t, 2, n)
	}
	require.NoError(t, bidFolded(t.Context(), client))
	require.Equal(t, errTooLow, bidFolded(t.Context(), client))
}

func TestAClosingEventMakesAnotherStoreNoticeADeletedScope(t *testing.T) {
	for _, isClosed := range []bool{false, true} {
		ctx := t.Context()
		server := eventstoretest.Run(t)
		lots, err := openLots(server.Client(t))
		require.NoError(t, err)
		require.NoError(t, bid(ctx, lots))

		other := server.Client(t)
		if isClosed {
			_, err = other.Append(ctx, "lot-12", 0, lotEvents.Encode(BidPlaced{})) // any event causes the conflict
			require.NoError(t, err)
		}
		_, err = other.Delete(ctx, "lot-12", eventstore.Any)
		require.NoError(t, err)

		var seen int
		_, err = lots.StoreIfValid(ctx, "12", BidPlaced{Cents: 950}, func(_ context.Context, past []typed.Event[LotEvent]) error {
			seen = len(past)
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, isClosed, seen == 0)
		require.NoError(t, lots.Close())
	}
}
