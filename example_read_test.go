package eventstore_test

import (
	"context"
	"fmt"
	"log"

	"github.com/goeventstore/eventstore"
)

func ExampleClient_ReadStream() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	_, err := client.Append(ctx, "account-7", eventstore.NoStream, []eventstore.EventData{
		eventstore.JSONEvent("deposited", Change{Amount: 100}),
		eventstore.JSONEvent("withdrawn", Change{Amount: -30}),
	})
	if err != nil {
		log.Fatal(err)
	}

	balance, version := 0, eventstore.NoStream
	for e, err := range client.ReadStream(ctx, "account-7", eventstore.Start) {
		if err != nil {
			log.Fatal(err)
		}
		var change Change
		if err := e.Event.Decode(&change); err != nil {
			log.Fatal(err)
		}
		balance += change.Amount
		version = e.Version() // the expected version for the next append
	}
	fmt.Println("balance", balance, "at version", version)
	// Output: balance 70 at version 1
}

func ExampleClient_ReadAll() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	for _, stream := range []string{"account-7", "order-1", "account-8"} {
		if _, err := client.AppendOne(ctx, stream, eventstore.NoStream, eventstore.EventData{Type: "opened"}); err != nil {
			log.Fatal(err)
		}
	}
	for e, err := range client.ReadAll(ctx, eventstore.Start, eventstore.Category("account")) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(e.Event.Stream, e.Event.Type)
	}
	// Output:
	// account-7 opened
	// account-8 opened
}

func ExampleClient_ReadEvent() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	_, err := client.Append(ctx, "steps", eventstore.Any, []eventstore.EventData{{Type: "one"}, {Type: "two"}, {Type: "three"}})
	if err != nil {
		log.Fatal(err)
	}
	e, err := client.ReadEvent(ctx, "steps", eventstore.At(1))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(e.Event.Type)
	// Output: two
}

func ExampleClient_ReadPage() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	_, err := client.Append(ctx, "steps", eventstore.Any, []eventstore.EventData{{Type: "one"}, {Type: "two"}, {Type: "three"}})
	if err != nil {
		log.Fatal(err)
	}
	for from := eventstore.Start; ; {
		page, err := client.ReadPage(ctx, "steps", from, 2)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("events:", len(page.Events))
		if page.End {
			break
		}
		from = page.Next
	}
	// Output:
	// events: 2
	// events: 1
}
