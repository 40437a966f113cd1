package typed_test

import (
	"context"
	"fmt"
	"log"
	"math"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

type (
	AccountEvent interface{ accountEvent() }
	Opened       struct{ Owner string }
	Deposited    struct{ Cents int64 }
	Withdrawn    struct{ Cents int64 }
)

func (Opened) accountEvent()    {}
func (Deposited) accountEvent() {}
func (Withdrawn) accountEvent() {}

type storedDeposit struct{ Dollars float64 } // what an older version of the program stored

var exampleEvents = typed.NewRegistry[AccountEvent](
	typed.JSON[Opened]("account-opened"),
	typed.JSON[Deposited]("money-deposited.v2", typed.Formerly("money-deposited", func(old storedDeposit) (Deposited, error) {
		return Deposited{Cents: int64(math.Round(old.Dollars * 100))}, nil
	})),
	typed.JSON[Withdrawn]("money-withdrawn"),
)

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

	_, err = client.Append(ctx, "account-7", eventstore.NoStream, exampleEvents.Encode(Opened{Owner: "Ann"}, Deposited{Cents: 500}))
	if err != nil {
		log.Fatal(err)
	}

	for e, err := range typed.Events(exampleEvents, client.ReadStream(ctx, "account-7", eventstore.Start)) {
		if err != nil {
			log.Fatal(err)
		}
		switch v := e.Value.(type) {
		case Opened:
			fmt.Println(e.Original().Number, "opened by", v.Owner)
		case Deposited:
			fmt.Println(e.Original().Number, "deposited", v.Cents)
		}
	}
	// Output:
	// 0 opened by Ann
	// 1 deposited 500
}

// An old event stored a price in dollars. The upcaster converts it, so that the program only deals with the current
// type.
func ExampleFormerly() {
	type (
		PaidV1 struct{ Dollars float64 }
		Paid   struct{ Cents int64 }
	)
	events := typed.NewRegistry[Paid](typed.JSON[Paid]("paid.v2", typed.Formerly("paid", func(old PaidV1) (Paid, error) {
		return Paid{Cents: int64(math.Round(old.Dollars * 100))}, nil
	})))

	stored := &eventstore.Event{Type: "paid", JSON: true, Data: []byte(`{"Dollars":12.5}`)}
	e, err := events.Decode(eventstore.ResolvedEvent{Event: stored})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%+v\n", e.Value)
	// Output: {Cents:1250}
}

// A program that forwards events sends each value under the name that fits its format.
func ExampleRegistry_NameOf() {
	stored := &eventstore.Event{Type: "money-deposited", JSON: true, Data: []byte(`{"Dollars":12.5}`)}
	e, err := exampleEvents.Decode(eventstore.ResolvedEvent{Event: stored})
	if err != nil {
		log.Fatal(err)
	}

	name, _ := exampleEvents.NameOf(e.Value) // a decoded value is always registered
	fmt.Printf("%s is forwarded as %s %+v\n", e.Event.Type, name, e.Value)
	// Output: money-deposited is forwarded as money-deposited.v2 {Cents:1250}
}

func ExampleRegistry_Encode() {
	events := typed.NewRegistry[AccountEvent](typed.JSON[Opened]("account-opened"), typed.JSON[Deposited]("money-deposited"))

	// An application would pass the result to Client.Append.
	for _, e := range events.Encode(Opened{Owner: "Ann"}, Deposited{Cents: 500}).With("user", "ann") {
		fmt.Printf("%s %s %s\n", e.Type, e.Data, e.Metadata)
	}
	// Output:
	// account-opened {"Owner":"Ann"} {"user":"ann"}
	// money-deposited {"Cents":500} {"user":"ann"}
}

func ExampleRegistry_Personal() {
	type Registered struct {
		Customer string
		Name     string `personal:"Customer"`
		Country  string
	}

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

	keys := typed.CachedKeys(typed.StreamKeys(client, "person"), time.Minute)
	events := typed.NewRegistry[Registered](typed.JSON[Registered]("customer-registered")).Personal(keys)

	show := func() {
		for e, err := range typed.Events(events.WithContext(ctx), client.ReadStream(ctx, "customer-7", eventstore.Start)) {
			if err != nil {
				log.Fatal(err)
			}
			fmt.Printf("name %q, country %q, erased: %t\n", e.Value.Name, e.Value.Country, e.Erased)
		}
	}

	registered := events.EncodeContext(ctx, Registered{Customer: "7", Name: "Ann", Country: "NZ"})
	if _, err := client.Append(ctx, "customer-7", eventstore.NoStream, registered); err != nil {
		log.Fatal(err)
	}
	show()

	if err := keys.Erase(ctx, "7"); err != nil {
		log.Fatal(err)
	}
	show()
	// Output:
	// name "Ann", country "NZ", erased: false
	// name "", country "NZ", erased: true
}
