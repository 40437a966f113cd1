package examples_test

import (
	"context"
	"fmt"
	"log"

	"github.com/goeventstore/eventstore"
)

// The code of reference/settings.md.
func Example_connectionStrings() {
	ctx := context.Background()
	const connString = "tcp://admin:changeit@127.0.0.1:1113"

	client, err := eventstore.Connect(ctx, "kurrentdb://admin:changeit@db.example:2113?tlsCA=ca.pem&timeout=2s")
	if err != nil {
		log.Fatal(err)
	}
	_ = client.Close()

	bulk, err := eventstore.Connect(ctx, connString, eventstore.WithName("bulk load"), eventstore.WithMaxInFlightBytes(16<<20))
	if err != nil {
		log.Fatal(err)
	}
	_ = bulk.Close()
}

// The code of maintainers/style.md.
func _(ev *eventstore.Event, err error) error {
	return fmt.Errorf("decode %s %d@%s: %w", ev.Type, ev.Number, ev.Stream, err)
}
