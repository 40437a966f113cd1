package typed_test

import (
	"context"
	"fmt"
	"log"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

func ExampleRegistry_Replace() {
	type Paid struct{ Cents int64 }

	brokenID := uuid.MustParse("5f0c2a9e-7b1d-4c63-9a48-e2d6b3f1c705")
	events := typed.NewRegistry[Paid](typed.JSON[Paid]("paid")).Replace("order-7", brokenID, Paid{Cents: 250})

	broken := &eventstore.Event{Stream: "order-7", ID: brokenID, Type: "paid", JSON: true, Data: []byte(`{"Cents":2,50}`)}
	e, err := events.Decode(eventstore.ResolvedEvent{Event: broken})
	fmt.Println(e.Value.Cents, err)
	// Output: 250 <nil>
}

// Erase deletes the key, and stores an event for which each read model blanks the customer's columns.
func ExampleRegistry_Erase() {
	type (
		Registered struct {
			Customer string
			Name     string `personal:"Customer"`
		}
		Forgotten struct{ Customer string }
	)

	ctx := context.Background()
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()

	client, err := eventstore.Connect(ctx, srv.AdminURL())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	events := typed.NewRegistry[any](typed.JSON[Registered]("registered"), typed.JSON[Forgotten]("forgotten")).
		Personal(typed.StreamKeys(client, "key"))
	if _, err := client.Append(ctx, "customer-7", eventstore.NoStream, events.Encode(Registered{"7", "Ann"})); err != nil {
		log.Fatal(err)
	}

	if err := events.Erase(ctx, "7", client, "erasure-7", Forgotten{Customer: "7"}); err != nil {
		log.Fatal(err)
	}

	for e, err := range typed.Events(events, client.ReadAll(ctx, eventstore.Start, eventstore.Category("customer").Or("erasure"))) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s %+v\n", e.Event.Type, e.Value)
	}
	// Output:
	// registered {Customer:7 Name:}
	// forgotten {Customer:7}
}
