package listener_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
	"github.com/goeventstore/eventstore/server"
)

// The listener runs twice, and the second run resumes from the checkpoint that the first one saved.
func Example() {
	ctx := context.Background()

	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = srv.Close() }()

	client, err := eventstore.Connect(ctx, srv.URL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = client.Close() }()

	dir, err := os.MkdirTemp("", "checkpoints")
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()

	for _, steps := range [][]string{{"one", "two"}, {"three"}} {
		for _, step := range steps {
			if _, err := client.Append(ctx, "steps", eventstore.Any, []eventstore.EventData{{Type: step}}); err != nil {
				log.Fatal(err)
			}
		}

		var l *listener.Listener
		l, err = listener.New(client, listener.Config{
			Name:       "printer",
			Stream:     "steps",
			Store:      listener.FileStore(dir),
			OnCaughtUp: func(context.Context) { fmt.Println("caught up"); l.Stop() },
		}, func(_ context.Context, e eventstore.ResolvedEvent) error {
			fmt.Println(e.Event.Type)
			return nil
		})
		if err != nil {
			log.Fatal(err)
		}

		if err := l.Run(ctx); err != nil {
			log.Fatal(err)
		}
	}

	// Output:
	// one
	// two
	// caught up
	// three
	// caught up
}

// Two consumers share one subscription. The second has a small buffer, and drops old events when it falls behind.
func ExampleFanout() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = srv.Close() }()

	client, err := eventstore.Connect(ctx, srv.URL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = client.Close() }()

	fan, err := listener.NewFanout(client, listener.FanoutConfig{Stream: "prices"})
	if err != nil {
		log.Fatal(err)
	}

	history := fan.Attach(listener.AttachOptions{})
	ticker := fan.Attach(listener.AttachOptions{OnOverflow: listener.OverflowDropOldest, Buffer: 1})

	ended := make(chan error, 1)
	go func() { ended <- fan.Run(ctx) }()
	if err := history.Ready(ctx); err != nil { // consumers get all events that are written from now on
		log.Fatal(err)
	}

	var prices []eventstore.EventData
	for _, price := range []string{"100", "103", "99"} {
		prices = append(prices, eventstore.EventData{Type: "price", Data: []byte(price)})
	}
	if _, err := client.Append(ctx, "prices", eventstore.Any, prices); err != nil {
		log.Fatal(err)
	}

	for range prices {
		e, err := history.Recv(ctx)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("history", string(e.Event.Data))
	}

	stop()
	if err := <-ended; err != nil {
		log.Fatal(err)
	}

	for range 3 {
		e, err := ticker.Recv(context.Background())
		gap := new(listener.GapError)
		switch {
		case errors.As(err, &gap):
			fmt.Println("ticker missed", gap.Dropped)
		case err != nil:
			fmt.Println(err)
		default:
			fmt.Println("ticker", string(e.Event.Data))
		}
	}

	// Output:
	// history 100
	// history 103
	// history 99
	// ticker missed 2
	// ticker 99
	// fan-out of "prices": the fan-out was stopped
}

// connected starts a server and returns a connected client.
func connected(ctx context.Context) (client *eventstore.Client, end func()) {
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	client, err = eventstore.Connect(ctx, srv.URL(), eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		log.Fatal(err)
	}
	return client, func() { _, _ = client.Close(), srv.Close() }
}

// appendTypes appends events with these types.
func appendTypes(ctx context.Context, client *eventstore.Client, stream string, types ...string) {
	for _, t := range types {
		if _, err := client.Append(ctx, stream, eventstore.Any, []eventstore.EventData{{Type: t}}); err != nil {
			log.Fatal(err)
		}
	}
}

// The handler gets at most two events at a time, for example to insert several rows with one statement.
func ExampleNewBatch() {
	ctx := context.Background()
	client, end := connected(ctx)
	defer end()
	appendTypes(ctx, client, "steps", "one", "two", "three")

	var l *listener.Listener
	l, err := listener.NewBatch(client, listener.Config{
		Stream:     "steps",
		SaveEvery:  2,
		OnCaughtUp: func(context.Context) { l.Stop() },
	}, func(_ context.Context, batch []eventstore.ResolvedEvent) error {
		fmt.Println(len(batch), "from", batch[0].Event.Type)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	if err := l.Run(ctx); err != nil {
		log.Fatal(err)
	}

	// Output:
	// 2 from one
	// 1 from three
}

// Events of one account are handled in order, and events of different accounts concurrently. The listener follows
// $all and selects the streams whose names begin with "account-".
func ExampleNew_parallel() {
	ctx := context.Background()
	client, end := connected(ctx)
	defer end()
	appendTypes(ctx, client, "account-1", "opened", "paid", "closed")
	appendTypes(ctx, client, "account-2", "opened")

	var mu sync.Mutex
	accounts := map[string][]string{}
	var l *listener.Listener
	l, err := listener.New(client, listener.Config{
		Name:       "accounts",
		Stream:     eventstore.AllStreams,
		Where:      eventstore.StreamPrefix("account-"),
		Parallel:   8,
		OnCaughtUp: func(context.Context) { l.Stop() },
	}, func(_ context.Context, e eventstore.ResolvedEvent) error {
		mu.Lock()
		defer mu.Unlock()
		accounts[e.Event.Stream] = append(accounts[e.Event.Stream], e.Event.Type)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	if err := l.Run(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(accounts)

	// Output:
	// map[account-1:[opened paid closed] account-2:[opened]]
}

// WaitFor lets a request read its own write from a read model that is updated in the background.
func ExampleListener_WaitFor() {
	ctx := context.Background()
	client, end := connected(ctx)
	defer end()

	var deposits atomic.Int64 // the read model
	l, err := listener.New(client, listener.Config{Stream: "account-7"}, func(context.Context, eventstore.ResolvedEvent) error {
		deposits.Add(1)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	running, stop := context.WithCancel(ctx)
	done := make(chan error)
	go func() { done <- l.Run(running) }()

	written, err := client.AppendOne(ctx, "account-7", eventstore.Any, eventstore.JSONEvent("deposited", 100))
	if err != nil {
		log.Fatal(err)
	}

	waiting, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := l.WaitFor(waiting, "account-7", int64(written.Last)); err != nil {
		log.Fatal(err)
	}
	fmt.Println("deposits:", deposits.Load())

	stop()
	if err := <-done; err != nil {
		log.Fatal(err)
	}

	// Output:
	// deposits: 1
}

// The listener skips an event that its handler cannot process. Once the cause is fixed, ReplayFailed handles it.
func ExampleListener_ReplayFailed() {
	ctx := context.Background()
	client, end := connected(ctx)
	defer end()
	appendTypes(ctx, client, "orders", "placed", "refunded", "shipped")

	supported := map[string]bool{"placed": true, "shipped": true}
	var l *listener.Listener
	l, err := listener.New(client, listener.Config{
		Name:       "billing",
		Stream:     "orders",
		OnFailure:  listener.RetryThenSkip(1),
		OnCaughtUp: func(context.Context) { l.Stop() },
	}, func(_ context.Context, e eventstore.ResolvedEvent) error {
		if !supported[e.Event.Type] {
			return fmt.Errorf("unsupported event type %q", e.Event.Type)
		}
		fmt.Println("handled", e.Event.Type)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	if err := l.Run(ctx); err != nil {
		log.Fatal(err)
	}

	for f, err := range listener.Failures(ctx, client, listener.SkippedStream("billing")) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("skipped %d@%s: %s\n", f.Number, f.Stream, f.Error)
	}

	supported["refunded"] = true
	if _, err := l.ReplayFailed(ctx); err != nil {
		log.Fatal(err)
	}

	// Output:
	// handled placed
	// handled shipped
	// skipped 1@orders: unsupported event type "refunded"
	// handled refunded
}

// Patch calls another handler for the first two events, to correct a mistake. The listener is paused during the
// patch.
func ExampleListener_Patch() {
	ctx := context.Background()
	client, end := connected(ctx)
	defer end()
	appendTypes(ctx, client, "steps", "one", "two", "three")

	caughtUp, done := make(chan struct{}), make(chan error)
	var once sync.Once
	l, err := listener.New(client, listener.Config{
		Stream:     "steps",
		OnCaughtUp: func(context.Context) { once.Do(func() { close(caughtUp) }) }, // it is called again after the patch
	}, func(_ context.Context, e eventstore.ResolvedEvent) error {
		fmt.Println("handled", e.Event.Type)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	go func() { done <- l.Run(ctx) }()
	<-caughtUp

	at, err := l.Patch(ctx, eventstore.Start, eventstore.After(1), func(_ context.Context, e eventstore.ResolvedEvent) error {
		fmt.Println("corrected", e.Event.Type)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("patched until", at)

	l.Stop()
	if err := <-done; err != nil {
		log.Fatal(err)
	}

	// Output:
	// handled one
	// handled two
	// handled three
	// corrected one
	// corrected two
	// patched until after 1
}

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

// The handler fails for one event. Its stream waits for a fix, and the others continue.
func ExampleRetryThenHold() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	client, end := connected(ctx)
	defer end()
	appendTypes(ctx, client, "order-1", "garbled", "paid")
	appendTypes(ctx, client, "order-2", "placed")

	l, err := listener.New(client, listener.Config{
		Name:       "orders",
		Stream:     eventstore.AllStreams,
		Where:      eventstore.Category("order"),
		OnFailure:  listener.RetryThenHold(1),
		OnCaughtUp: func(context.Context) { stop() },
	}, func(_ context.Context, e eventstore.ResolvedEvent) error {
		if e.Event.Type == "garbled" {
			return errors.New("unknown type")
		}
		fmt.Println(e.Event.Stream, e.Event.Type)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	err = l.Run(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for _, held := range l.Status().Held.Keys {
		fmt.Println(held.Key, "has", held.Events, "held events")
	}

	// Output:
	// order-2 placed
	// order-1 has 2 held events
}

// Partitions handle different streams at the same time, and each stream in order. Other processes with the same Config
// would take their share.
func ExampleConfig_partitions() {
	ctx := context.Background()
	client, end := connected(ctx)
	defer end()
	appendTypes(ctx, client, "order-1", "placed", "paid")
	appendTypes(ctx, client, "order-2", "placed", "canceled")

	var status sync.Map // stands for a table that all processes share
	l, err := listener.New(client, listener.Config{
		Name:       "orders",
		Stream:     eventstore.AllStreams,
		Where:      eventstore.Category("order"),
		Store:      listener.StreamStore(client, "checkpoint-"),
		Partitions: 4,
	}, func(_ context.Context, e eventstore.ResolvedEvent) error {
		status.Store(e.Event.Stream, e.Event.Type) // only the row of its own key
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	done := make(chan error)
	go func() { done <- l.Run(ctx) }()
	err = l.CatchUp(ctx) // waits for all partitions, wherever they run
	l.Stop()
	err = errors.Join(err, <-done)
	if err != nil {
		log.Fatal(err)
	}

	for order, last := range status.Range {
		fmt.Println(order, last)
	}

	// Unordered output:
	// order-1 paid
	// order-2 canceled
}

// A service runs all its read models with one call, which returns when they have ended.
func ExampleRunAll() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	client, end := connected(ctx)
	defer end()
	appendTypes(ctx, client, "orders", "placed")

	var listeners []*listener.Listener
	for _, name := range []string{"revenue", "stock"} {
		cfg := listener.Config{Name: name, Stream: "orders"}
		l, err := listener.New(client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			fmt.Println(name, "has handled", e.Event.Type)
			return nil
		})
		if err != nil {
			log.Fatal(err)
		}
		listeners = append(listeners, l)
	}

	go func() {
		defer stop() // a service does this on a signal
		for _, l := range listeners {
			err := l.CatchUp(ctx)
			if err != nil {
				log.Fatal(err)
			}
		}
	}()

	err := listener.RunAll(ctx, listeners...)
	if err != nil {
		log.Fatal(err)
	}

	// Unordered output:
	// revenue has handled placed
	// stock has handled placed
}
