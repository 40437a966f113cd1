// Command checkout is a process manager. It confirms paid orders, credits their sellers, and expires unpaid orders. It runs on the
// embedded server, and prints the resulting events. docs/how-to/react-to-events.md explains it.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

func main() {
	err := run(context.Background())
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	srv, err := server.Start(server.Config{})
	if err != nil {
		return err
	}
	defer srv.Close()
	client, err := eventstore.Connect(ctx, srv.AdminURL())
	if err != nil {
		return err
	}
	defer client.Close()
	c, err := newCheckout(client)
	if err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() {
		ended <- c.manager.Run(ctx)
		stop()
	}()
	err = shop(ctx, client, c)
	stop()
	return errors.Join(err, <-ended)
}

// shop stands in for the rest of a service: it places two orders, pays one, and expires what is overdue.
func shop(ctx context.Context, client *eventstore.Client, c *checkout) error {
	store := func(stream string, event any) error {
		_, err := client.Append(ctx, stream, eventstore.NoStream, events.Encode(event))
		return err
	}
	noon := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	err := errors.Join(
		store("order-1", Placed{Seller: "ann", Due: noon}),
		store("order-2", Placed{Seller: "bob", Due: noon}),
		store("payment-1", Paid{Order: "1", Cents: 500, At: noon.Add(-time.Minute)}),
		c.expire(ctx, "1"),
		c.expire(ctx, "2"),
	)
	if err != nil {
		return err
	}
	for e, err := range client.ReadAll(ctx, eventstore.Start, eventstore.Category("order").Or("account")) {
		if err != nil {
			return err
		}
		fmt.Println(e.Event.Stream, e.Event.Type)
	}
	return nil
}
