package subscription_test

import (
	"context"
	"fmt"
	"log"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

func Example() {
	ctx := context.Background()
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = srv.Close() }()
	client, err := eventstore.Connect(ctx, srv.URL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = client.Close() }()

	step := func(name string) {
		if _, err := client.Append(ctx, "steps", eventstore.Any, []eventstore.EventData{{Type: name}}); err != nil {
			log.Fatal(err)
		}
	}
	step("before")
	sub, err := subscription.Open(ctx, client, subscription.Config{
		Stream:   "steps",
		OnNotice: func(n subscription.Notice) { fmt.Println(n); step("after") },
	})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = sub.Close() }()
	for e, err := range sub.Events(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(e.Event.Number, e.Event.Type)
		if e.Event.Type == "after" {
			break
		}
	}
	// Output:
	// 0 before
	// CaughtUp "steps" after 0
	// 1 after
}

// This subscription selects the events of all accounts. The server applies the filter, so other events are never sent.
func ExampleConfig_where() {
	ctx := context.Background()
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = srv.Close() }()
	client, err := eventstore.Connect(ctx, srv.URL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	for _, stream := range []string{"account-1", "order-1", "account-2"} {
		if _, err := client.Append(ctx, stream, eventstore.Any, []eventstore.EventData{{Type: "opened"}}); err != nil {
			log.Fatal(err)
		}
	}

	sub, err := subscription.Open(ctx, client, subscription.Config{
		Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("account-"),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = sub.Close() }()
	for range 2 {
		e, err := sub.Recv(ctx)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(e.Event.Stream, e.Event.Type)
	}
	// Output:
	// account-1 opened
	// account-2 opened
}
