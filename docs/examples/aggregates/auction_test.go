package aggregates_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

type BidPlaced struct{ Cents int64 }

var lotEvents = typed.NewRegistry[BidPlaced](typed.JSON[BidPlaced]("bid-placed"))

var errTooLow = errors.New("the bid is too low")

func placeBid(ctx context.Context, lots *atomicstore.Store[BidPlaced], lot string, bid BidPlaced) error {
	_, err := lots.StoreIfValid(ctx, lot, bid, func(_ context.Context, past []typed.Event[BidPlaced]) error {
		for _, earlier := range past {
			if earlier.Value.Cents >= bid.Cents {
				return errTooLow
			}
		}
		return nil
	})
	return err
}

func TestABidMustBeTheHighest(t *testing.T) {
	ctx, client := t.Context(), eventstoretest.Run(t).Client(t)
	lots, err := atomicstore.New(client, atomicstore.Config[BidPlaced]{Category: "lot", Events: lotEvents})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, lots.Close()) })

	require.NoError(t, placeBid(ctx, lots, "12", BidPlaced{Cents: 900}))
	require.ErrorIs(t, placeBid(ctx, lots, "12", BidPlaced{Cents: 900}), errTooLow)
	require.NoError(t, placeBid(ctx, lots, "12", BidPlaced{Cents: 950}))
}
