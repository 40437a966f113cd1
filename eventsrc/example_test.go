package eventsrc_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// This example defines a bank account as an aggregate, and enforces the rule that it cannot be overdrawn.
func Example() {
	type (
		Deposited struct{ Cents int64 }
		Withdrawn struct{ Cents int64 }
		Account   struct{ Cents int64 }
	)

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

	// Create the registry, the stream and the view once, at startup.
	events := typed.NewRegistry[any](typed.JSON[Deposited]("money-deposited"), typed.JSON[Withdrawn]("money-withdrawn"))
	stream := eventsrc.NewStream(eventsrc.On(client), "account", events)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[any, Account]{
		Evolve: func(a Account, e typed.Event[any]) Account {
			switch e := e.Value.(type) {
			case Deposited:
				a.Cents += e.Cents
			case Withdrawn:
				a.Cents -= e.Cents
			}
			return a
		},
	})

	// A deposit needs no check.
	if _, err := stream.Save(ctx, "7", stream.Insert(Deposited{Cents: 500})); err != nil {
		log.Fatal(err)
	}

	// A withdrawal depends on the current state.
	errFunds := errors.New("insufficient funds")
	for range 2 {
		after, err := accounts.Update(ctx, "7", func(a Account) ([]any, error) {
			if a.Cents < 300 {
				return nil, errFunds
			}
			return []any{Withdrawn{Cents: 300}}, nil
		})
		switch {
		case errors.Is(err, errFunds):
			fmt.Println("rejected:", err)
		case err != nil:
			log.Fatal(err)
		default:
			fmt.Println("new balance:", after.Value.Cents)
		}
	}
	// Output:
	// new balance: 200
	// rejected: insufficient funds
}

// The event types, accountEvents and evolve define a bank account like the one in the package example.
func ExampleView_Update() {
	ctx := context.Background()
	stream := eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve})

	// The function can run more than once, so it only decides and has no side effects.
	open := func(a Account) ([]AccountEvent, error) {
		if a.Owner != "" {
			return nil, errors.New("the account is already open")
		}
		return []AccountEvent{Opened{Owner: "Ann"}, Deposited{Cents: 500}}, nil
	}
	after, err := accounts.Update(ctx, "7", open)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%+v after event %d\n", after.Value, after.Sequence)

	_, err = accounts.Update(ctx, "7", open)
	fmt.Println(err)
	// Output:
	// {Owner:Ann Cents:500} after event 1
	// the account is already open
}

func ExampleView_Get() {
	ctx := context.Background()
	stream := eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve})

	if _, err := stream.Save(ctx, "7", stream.Insert(Opened{Owner: "Ann"}, Deposited{Cents: 500})); err != nil {
		log.Fatal(err)
	}

	for _, key := range []string{"7", "8"} {
		account, err := accounts.Get(ctx, key)
		switch {
		case err != nil:
			log.Fatal(err)
		case account.Exists():
			fmt.Printf("account %s: %+v, ETag %s\n", key, account.Value, account.Token().ETag())
		default: // a key without events is not an error
			fmt.Printf("account %s does not exist\n", key)
		}
	}
	// Output:
	// account 7: {Owner:Ann Cents:500}, ETag "account-7.1"
	// account 8 does not exist
}

func ExampleView_History() {
	ctx := context.Background()
	stream := eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve})

	if _, err := stream.Save(ctx, "7", stream.Insert(Opened{Owner: "Ann"}, Deposited{Cents: 500}, Withdrawn{Cents: 120})); err != nil {
		log.Fatal(err)
	}

	for account, err := range accounts.History(ctx, "7", eventstore.Start) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("after event %d: %d cents\n", account.Sequence, account.Value.Cents)
	}
	// Output:
	// after event 0: 0 cents
	// after event 1: 500 cents
	// after event 2: 380 cents
}

func ExampleRequestID() {
	ctx := context.Background()
	stream := eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve})
	deposit := func(Account) ([]AccountEvent, error) { return []AccountEvent{Deposited{Cents: 500}}, nil }

	// The same payment arrives twice, for example because its sender retried after a timeout.
	for range 2 {
		after, err := accounts.Update(ctx, "7", deposit, eventsrc.RequestID("payment-4711"))
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("balance %d, repeated: %t\n", after.Value.Cents, after.Repeated)
	}
	// Output:
	// balance 500, repeated: false
	// balance 500, repeated: true
}

func ExampleStream_Save() {
	ctx := context.Background()
	stream := eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents)

	// Sequence -1 requires a stream without events, so the account can be opened only once.
	for _, owner := range []string{"Ann", "Bob"} {
		result, err := stream.Save(ctx, "7",
			stream.IfSequence(-1, Opened{Owner: owner}),
			stream.Insert(Deposited{Cents: 100}),
		)
		var rejected *eventsrc.RejectedError
		switch {
		case errors.As(err, &rejected):
			fmt.Println(rejected)
		case err != nil:
			log.Fatal(err)
		default:
			fmt.Println("the last event is", result.Sequence)
		}
	}
	// Output:
	// the last event is 1
	// nothing was stored in "account-7": expected a stream without events, but the last event is 1
}

// This example transfers money between two accounts. Either both events are stored, or neither is.
func ExampleTransact() {
	ctx := context.Background()
	storage := eventsrc.Memory()
	stream := eventsrc.NewStream(storage, "account", accountEvents)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve})

	if _, err := stream.Save(ctx, "7", stream.Insert(Deposited{Cents: 500})); err != nil {
		log.Fatal(err)
	}

	_, err := eventsrc.Transact(ctx, storage, func(tx *eventsrc.Tx) error {
		from, err := accounts.Read(tx, "7")
		if err != nil {
			return err
		}
		if from.Value.Cents < 200 {
			return errors.New("insufficient funds")
		}

		accounts.Emit(tx, "7", Withdrawn{Cents: 200})
		accounts.Emit(tx, "8", Deposited{Cents: 200})
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	for _, key := range []string{"7", "8"} {
		account, err := accounts.Get(ctx, key)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("account %s: %d cents\n", key, account.Value.Cents)
	}
	// Output:
	// account 7: 300 cents
	// account 8: 200 cents
}

func ExampleValues() {
	type User struct{ Name string }
	ctx := context.Background()
	users := eventsrc.NewValues[User](eventsrc.Memory(), "user")

	for _, operation := range []eventsrc.ValueOperation[User]{
		eventsrc.Put(User{Name: "Ann"}).IfAbsent(),
		eventsrc.Put(User{Name: "Bob"}).IfAbsent(),
		eventsrc.Put(User{Name: "Anna"}),
	} {
		change, err := users.Save(ctx, "7", operation)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(change.Kind, change.New.Value.Name)
	}

	// Earlier versions remain available.
	first, err := users.At(ctx, "7", 0)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("originally", first.Value.Name)
	// Output:
	// inserted Ann
	// unchanged Ann
	// updated Anna
	// originally Ann
}

// A listener pays a bonus for a referral. After a crash it gets the same event again, and stores nothing.
func ExampleOnce() {
	ctx := context.Background()
	stream := eventsrc.NewStream(eventsrc.Memory(), "account", accountEvents)
	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve})
	payBonus := func(Account) ([]AccountEvent, error) { return []AccountEvent{Deposited{Cents: 500}}, nil }

	eventID, eventStream := uuid.New(), "referral-7" // e.Event.ID and e.Event.Stream in a handler
	for range 2 {
		id := "bonus/" + uuid.NewSHA1(eventID, []byte(eventStream)).String()
		after, err := accounts.Update(ctx, "7", payBonus, eventsrc.Once(id))
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(after.Value.Cents, "cents, repeated:", after.Repeated)
	}
	// Output:
	// 500 cents, repeated: false
	// 500 cents, repeated: true
}

// With Clone, Evolve may change a map in place, and the values that callers already have stay as they were.
func ExampleViewConfig_clone() {
	type (
		Added struct{ Item string }
		Cart  map[string]int
	)
	stream := eventsrc.NewStream(eventsrc.Memory(), "cart", typed.NewRegistry[Added](typed.JSON[Added]("added")))
	carts := eventsrc.NewView(stream, eventsrc.ViewConfig[Added, Cart]{
		Clone: maps.Clone[Cart],
		Evolve: func(c Cart, e typed.Event[Added]) Cart {
			if c == nil {
				c = Cart{}
			}
			c[e.Value.Item]++
			return c
		},
	})

	add := func(item string) Cart {
		after, err := carts.Update(context.Background(), "7", func(Cart) ([]Added, error) { return []Added{{item}}, nil })
		if err != nil {
			log.Fatal(err)
		}
		return after.Value
	}

	first := add("tea")
	second := add("milk")
	fmt.Println(first, second)
	// Output: map[tea:1] map[milk:1 tea:1]
}
