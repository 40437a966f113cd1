package atomicstore_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

type (
	LotEvent  interface{ lotEvent() }
	BidPlaced struct{ Cents int64 }
)

func (BidPlaced) lotEvent() {}

var (
	lotEvents = typed.NewRegistry[LotEvent](typed.JSON[BidPlaced]("bid-placed"))
	errTooLow = errors.New("the bid is too low")
)

func highest(past []typed.Event[LotEvent]) int64 {
	cents := int64(0)
	for _, e := range past {
		if bid, ok := e.Value.(BidPlaced); ok {
			cents = max(cents, bid.Cents)
		}
	}
	return cents
}

func Example() {
	ctx := context.Background()
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()

	client, err := eventstore.Connect(ctx, srv.URL())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lots, err := atomicstore.New(client, atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents, Timeout: 5 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	defer lots.Close()

	for range 2 {
		result, err := lots.StoreIfValid(ctx, "12", BidPlaced{Cents: 900}, func(_ context.Context, past []typed.Event[LotEvent]) error {
			if highest(past) >= 900 {
				return errTooLow
			}
			return nil
		})
		switch {
		case errors.Is(err, errTooLow): // rejected by the validation: nothing was stored
			fmt.Println("rejected:", err)
		case err != nil: // a timeout, a full queue or a lost connection; see eventstore.MaybeApplied
			log.Fatal(err)
		default:
			fmt.Println("accepted as bid number", len(result.Events))
		}
	}
	// Output:
	// accepted as bid number 1
	// rejected: the bid is too low
}

// A folded store passes a state to the validation instead of all events. Here the state is the highest bid.
func ExampleNewFolded() {
	ctx := context.Background()
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()

	client, err := eventstore.Connect(ctx, srv.URL())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lots, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[BidPlaced, int64]{
		Config: atomicstore.Config[BidPlaced]{Category: "lot", Events: typed.NewRegistry[BidPlaced](typed.JSON[BidPlaced]("bid-placed"))},
		Fold:   func(highest int64, e typed.Event[BidPlaced]) int64 { return max(highest, e.Value.Cents) },
	})
	if err != nil {
		log.Fatal(err)
	}
	defer lots.Close()

	for _, cents := range []int64{900, 800, 950} {
		result, err := lots.StoreIfValid(ctx, "12", BidPlaced{Cents: cents}, func(_ context.Context, highest int64) error {
			if cents <= highest {
				return errTooLow
			}
			return nil
		})
		switch {
		case errors.Is(err, errTooLow):
			fmt.Println("rejected:", cents)
		case err != nil:
			log.Fatal(err)
		default:
			fmt.Println("highest bid:", result.State)
		}
	}
	// Output:
	// highest bid: 900
	// rejected: 800
	// highest bid: 950
}
