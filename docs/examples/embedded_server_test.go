package examples_test

import (
	"context"
	"log"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// The code of programs/embedded-server.md.
func Example_serverInAProgram() {
	ctx := context.Background()

	srv, err := server.Start(server.Config{DB: "data", Projections: true})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()
	client, err := eventstore.Connect(ctx, srv.AdminURL())
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
}
