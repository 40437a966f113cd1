package persistent_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// connect starts a server, writes three events to the stream orders and creates the group billing for them.
func connect(ctx context.Context) (client *eventstore.Client, end func()) {
	srv, err := server.Start(server.Config{}) // an application would connect to an existing server
	if err != nil {
		log.Fatal(err)
	}
	client, err = eventstore.Connect(ctx, srv.URL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}
	_, err = client.Append(ctx, "orders", eventstore.NoStream, []eventstore.EventData{
		eventstore.JSONEvent("placed", nil), eventstore.JSONEvent("paid", nil), eventstore.JSONEvent("shipped", nil),
	})
	if err != nil {
		log.Fatal(err)
	}
	err = persistent.Create(ctx, client, "orders", "billing", persistent.DefaultSettings())
	if err != nil && !errors.Is(err, persistent.ErrGroupExists) {
		log.Fatal(err)
	}
	return client, func() { _, _ = client.Close(), srv.Close() }
}

// Run acknowledges a message when the handler returns nil.
func Example() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	client, end := connect(ctx)
	defer end()

	sub, err := persistent.CreateAndJoin(ctx, client, persistent.Config{
		Stream: "orders", Group: "billing",
		OnNotice: func(n persistent.Notice) { log.Print(n) },
	}, persistent.DefaultSettings())
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = sub.Close() }()
	err = sub.Run(ctx, 1, func(_ context.Context, m *persistent.Message) error {
		if m.Retries > 3 {
			return &persistent.NackError{Action: persistent.ActionPark, Reason: "failed too often"}
		}
		fmt.Println(m.Event.Number, m.Event.Type)
		if m.Event.Type == "shipped" {
			cancel() // ends Run
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// 0 placed
	// 1 paid
	// 2 shipped
}

// If you call Recv yourself, you must ack or nack each message.
func ExampleMessage_Ack() {
	ctx := context.Background()
	client, end := connect(ctx)
	defer end()
	sub, err := persistent.Join(ctx, client, persistent.Config{Stream: "orders", Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = sub.Close() }()

	for range 3 {
		m, err := sub.Recv(ctx)
		if err != nil {
			log.Fatal(err)
		}
		if m.Event.Type == "paid" {
			fmt.Println("park", m.Event.Type)
			err = m.Nack(ctx, persistent.ActionPark, "payments are not supported")
		} else {
			fmt.Println("ack", m.Event.Type)
			err = m.Ack(ctx)
		}
		if err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// ack placed
	// park paid
	// ack shipped
}

// The same handler serves a listener, which handles all events in order, and a persistent subscription, which shares
// them among several workers and processes.
func ExampleSubscription_RunEvents() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	client, end := connect(ctx)
	defer end()

	var stop func()
	handle := func(_ context.Context, e eventstore.ResolvedEvent) error {
		fmt.Println(e.Event.Type)
		if e.Event.Type == "shipped" {
			stop()
		}
		return nil
	}

	fmt.Println("listener:")
	l, err := listener.New(client, listener.Config{Stream: "orders"}, handle)
	if err != nil {
		log.Fatal(err)
	}
	stop = l.Stop
	if err := l.Run(ctx); err != nil {
		log.Fatal(err)
	}

	fmt.Println("persistent subscription:")
	sub, err := persistent.Join(ctx, client, persistent.Config{Stream: "orders", Group: "billing"})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = sub.Close() }()
	stop = cancel
	if err := sub.RunEvents(ctx, 1, handle); err != nil {
		log.Fatal(err)
	}
	// Output:
	// listener:
	// placed
	// paid
	// shipped
	// persistent subscription:
	// placed
	// paid
	// shipped
}
