package examples_test

import (
	"context"
	"errors"
	"log"

	"github.com/goeventstore/eventstore"
)

// The code of how-to/clusters.md.
func Example_addressTranslation() {
	ctx := context.Background()

	outside := map[string]string{"172.20.0.11:2113": "localhost:2113", "172.20.0.12:2113": "localhost:2123"}
	client, err := eventstore.Connect(ctx, "kurrentdb://admin:changeit@localhost:2113,localhost:2123?tlsCA=ca.pem",
		eventstore.WithAddressTranslation(func(advertised string) (string, error) {
			if addr, known := outside[advertised]; known {
				return addr, nil
			}
			return "", errors.New("not one of our nodes")
		}))
	if err != nil {
		log.Fatal(err)
	}
	_ = client.Close()
}
