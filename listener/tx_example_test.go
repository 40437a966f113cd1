package listener_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
	"github.com/goeventstore/eventstore/server"
)

// The handler fails once after it has counted, and the event still counts once. For PostgreSQL, see package pgxstore.
func ExampleNewTx() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	srv, err := server.Start(server.Config{})
	check(err)
	defer srv.Close()
	client, err := eventstore.Connect(ctx, srv.AdminURL())
	check(err)
	defer client.Close()
	_, err = client.AppendOne(ctx, "order-1", eventstore.NoStream, eventstore.JSONEvent("placed", nil))
	check(err)

	folder, err := os.MkdirTemp("", "orders")
	check(err)
	defer os.RemoveAll(folder)
	db, err := bbolt.Open(filepath.Join(folder, "orders.db"), 0o600, nil)
	check(err)
	defer db.Close()
	store, err := boltstore.New(db, "checkpoints")
	check(err)

	attempts := 0
	cfg := listener.Config{Name: "orders-v1", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}
	cfg.OnCaughtUp = func(context.Context) { stop() } // a service omits this, and follows new events
	l, err := listener.NewTx(client, cfg, store, func(ctx context.Context, tx *bbolt.Tx, _ eventstore.ResolvedEvent) error {
		orders, err := tx.CreateBucketIfNotExists([]byte("orders"))
		if err != nil {
			return err
		}
		count, err := orders.NextSequence()
		listener.AfterCommit(ctx, func() { fmt.Println("orders:", count) })
		attempts++
		if attempts == 1 {
			return errors.New("a timeout")
		}
		return err
	})
	check(err)
	check(l.Run(ctx))
	fmt.Println("attempts:", attempts)
	// Output:
	// orders: 1
	// attempts: 2
}
