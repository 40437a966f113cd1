package listener_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
)

// The listener stores the last event type of each order in bbolt, and somebody has changed a row by hand.
func ExampleVerify() {
	ctx := context.Background()
	l, _, end := damagedOrders(ctx)
	defer end()

	rows := listener.Rows[*bbolt.Tx]{
		Read: func(_ context.Context, tx *bbolt.Tx, stream string) (string, error) {
			return string(tx.Bucket([]byte("orders")).Get([]byte(stream))), nil
		},
		Delete: func(_ context.Context, tx *bbolt.Tx, stream string) error {
			return tx.Bucket([]byte("orders")).Delete([]byte(stream))
		},
	}

	for difference, err := range listener.Verify(ctx, l, rows) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(difference.Stream, "is", difference.Stored, "but should be", difference.Rebuilt)
	}

	// Output: order-2 is shipped but should be canceled
}

// Repair corrects the row that the example of Verify has found.
func ExampleRepair() {
	ctx := context.Background()
	l, statusOf, end := damagedOrders(ctx)
	defer end()
	fmt.Println("before:", statusOf("order-2"))

	rows := listener.Rows[*bbolt.Tx]{
		Read: func(_ context.Context, tx *bbolt.Tx, stream string) (string, error) {
			return string(tx.Bucket([]byte("orders")).Get([]byte(stream))), nil
		},
		Delete: func(_ context.Context, tx *bbolt.Tx, stream string) error {
			return tx.Bucket([]byte("orders")).Delete([]byte(stream))
		},
	}

	err := listener.Repair(ctx, l, rows, "order-2")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("after:", statusOf("order-2"))

	// Output:
	// before: shipped
	// after: canceled
}

// damagedOrders builds a read model of two orders, and then changes the row of the second.
func damagedOrders(ctx context.Context) (l *listener.Listener, statusOf func(order string) string, end func()) {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	client, disconnect := connected(ctx)
	appendTypes(ctx, client, "order-1", "placed", "paid")
	appendTypes(ctx, client, "order-2", "placed", "canceled")
	dir, err := os.MkdirTemp("", "orders")
	check(err)
	db, err := bbolt.Open(filepath.Join(dir, "orders.db"), 0o600, nil)
	check(err)
	store, err := boltstore.New(db, "checkpoints")
	check(err)

	save := func(tx *bbolt.Tx, order, status string) error {
		orders, err := tx.CreateBucketIfNotExists([]byte("orders"))
		check(err)
		return orders.Put([]byte(order), []byte(status))
	}
	cfg := listener.Config{Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}
	cfg.OnCaughtUp = func(context.Context) { l.Stop() }
	l, err = listener.NewTx(client, cfg, store, func(_ context.Context, tx *bbolt.Tx, e eventstore.ResolvedEvent) error {
		return save(tx, e.Event.Stream, e.Event.Type)
	})
	check(err)
	check(l.Run(ctx))
	check(db.Update(func(tx *bbolt.Tx) error { return save(tx, "order-2", "shipped") }))

	statusOf = func(order string) (status string) {
		check(db.View(func(tx *bbolt.Tx) error {
			status = string(tx.Bucket([]byte("orders")).Get([]byte(order)))
			return nil
		}))
		return status
	}
	return l, statusOf, func() {
		disconnect()
		check(db.Close())
		check(os.RemoveAll(dir))
	}
}
