package examples_test

import (
	"context"
	"log"

	"github.com/goeventstore/eventstore"
)

// The code of reference/settings.md.
func Example_connectionStrings() {
	ctx := context.Background()
	client, err := eventstore.Connect(ctx, "kurrentdb://admin:changeit@db.example:2113?tlsCAFile=ca.pem")
	if err != nil {
		log.Fatal(err)
	}
	_ = client.Close()
}
