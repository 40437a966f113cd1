package listenertest_test

import (
	"context"
	"fmt"
	"log"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
	"github.com/goeventstore/eventstore/server"
)

// The handler inserts a row for each event, without a transaction. Check finds that a crash would double rows.
func ExampleCheck() {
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

	_, err = client.Append(ctx, "orders", eventstore.NoStream, []eventstore.EventData{{Type: "placed"}, {Type: "paid"}})
	if err != nil {
		log.Fatal(err)
	}

	var table []string // stands for a database, which outlives the process
	insert := func(_ context.Context, e eventstore.ResolvedEvent) error {
		table = append(table, e.Event.Type)
		return nil
	}
	cfg := listener.Config{Name: "history", Stream: "orders", Store: listener.StreamStore(client, "checkpoint-")}

	err = listenertest.Check(ctx, listenertest.Model{
		New:  func() (*listener.Listener, error) { return listener.New(client, cfg, insert) },
		Dump: func(context.Context) ([]string, error) { return slices.Clone(table), nil },
		Empty: func(context.Context) error {
			table = nil
			return nil
		},
	})
	fmt.Println(err)
	// Output:
	// listenertest: listener "history": when a crash repeats 1 event, the rows differ from a plain run after the event 0@orders (placed):
	// 	got  placed (2 times instead of 1)
	// 	and 1 equal row
	// Use listener.NewTx, or store the event's number in each row and apply only later events, in the same write.
	// If the handler stores events, give each command eventsrc.Once instead, and choose it from the handled event alone.
}
