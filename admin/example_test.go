package admin_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

func Example() {
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()

	ctx := context.Background()
	a, err := admin.New(srv.HTTPURL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}

	if err := a.CreateUser(ctx, admin.NewUser{Login: "billing", FullName: "Billing", Groups: []string{"services"}, Password: "s3cret"}); err != nil {
		log.Fatal(err)
	}

	users, err := a.Users(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for _, u := range users {
		fmt.Println(u.Login, u.Groups)
	}
	// Output:
	// admin [$admins]
	// billing [services]
	// ops [$ops]
}

func ExampleNew() {
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()

	ctx := context.Background()
	a, err := admin.New(srv.HTTPURL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}

	// New does not connect, so wrong credentials are reported by the first call.
	_, err = a.As("admin", "wrong").CurrentUser(ctx)
	fmt.Println("rejected:", errors.Is(err, eventstore.ErrNotAuthenticated))

	me, err := a.CurrentUser(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("signed in as", me.Login)
	// Output:
	// rejected: true
	// signed in as admin
}

// This example reports the lag of a group whose workers are not running.
func ExampleAdmin_Groups() {
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()

	ctx := context.Background()
	client, err := eventstore.Connect(ctx, srv.AdminURL())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	placed := eventstore.EventData{Type: "OrderPlaced", Data: []byte("{}")}
	if _, err := client.Append(ctx, "orders", eventstore.Any, []eventstore.EventData{placed, placed, placed}); err != nil {
		log.Fatal(err)
	}

	settings := persistent.DefaultSettings()
	settings.From = eventstore.Start
	if err := persistent.Create(ctx, client, "orders", "billing", settings); err != nil {
		log.Fatal(err)
	}

	a, err := admin.New(srv.HTTPURL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}
	// With a client, a program that polls does not open a connection for each call.
	groups, err := a.WithClient(client).Groups(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for _, g := range groups {
		fmt.Printf("%s on %s: lag %d, %d consumers\n", g.Name, g.Stream, g.Lag(), g.Connections)
	}
	// Output:
	// billing on orders: lag 3, 0 consumers
}

func ExampleAdmin_EnableProjection() {
	srv, err := server.Start(server.Config{Projections: true})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()

	ctx := context.Background()
	a, err := admin.New(srv.HTTPURL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}

	// $by_category writes the category streams, such as $ce-account.
	if err := a.EnableProjection(ctx, "$by_category"); err != nil {
		log.Fatal(err)
	}
	p, err := a.Projection(ctx, "$by_category")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(p.Name, "running:", p.Running())
	// Output:
	// $by_category running: true
}
