package eventsrc_test

import (
	"context"
	"fmt"
	"log"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

// A handler charges an invoice. When it gets the same event again, as in a replay, nothing is charged.
func ExampleStream_Call() {
	type Charged struct{ Receipt string }

	ctx := context.Background()
	events := typed.NewRegistry[Charged](typed.JSON[Charged]("charged"))
	payments := eventsrc.NewStream(eventsrc.Memory(), "payment", events)

	for range 2 {
		result, err := payments.Call(ctx, "invoice-7", "charge", func(_ context.Context, idempotencyKey string) (Charged, error) {
			fmt.Println("asking the bank") // and passing it idempotencyKey
			return Charged{Receipt: "receipt for " + idempotencyKey}, nil
		})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("repeated:", result.Repeated)
	}
	// Output:
	// asking the bank
	// repeated: false
	// repeated: true
}

func ExampleView_Delete() {
	type (
		Opened  struct{}
		Closed  struct{}
		Account struct{ IsOpen bool }
	)

	ctx := context.Background()
	events := typed.NewRegistry[any](typed.JSON[Opened]("opened"), typed.JSON[Closed]("closed"))
	stream := eventsrc.NewStream(eventsrc.Memory(), "account", events)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[any, Account]{
		Evolve: func(_ Account, e typed.Event[any]) Account { return Account{IsOpen: e.Value == Opened{}} },
	})
	if _, err := stream.Save(ctx, "7", stream.Insert(Opened{})); err != nil {
		log.Fatal(err)
	}

	closeAccount := func(s eventsrc.State[Account]) ([]any, error) {
		if !s.Value.IsOpen {
			return nil, nil // an earlier call has closed it, and was interrupted
		}
		return []any{Closed{}}, nil
	}
	if err := accounts.Delete(ctx, "7", closeAccount); err != nil {
		log.Fatal(err)
	}

	fmt.Println(accounts.IsDeleted(ctx, "7"))
	// Output: true <nil>
}
