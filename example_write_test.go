package eventstore_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// Change is the data of a deposit or a withdrawal.
type Change struct{ Amount int }

func ExampleClient_Append() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	result, err := client.Append(ctx, "account-7", eventstore.NoStream, []eventstore.EventData{
		eventstore.JSONEvent("deposited", Change{Amount: 100}),
		eventstore.JSONEvent("withdrawn", Change{Amount: -30}),
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("stored events", result.First, "to", result.Last)

	// Two writers have both seen result.Last, so only the first one succeeds.
	for range 2 {
		_, err := client.Append(ctx, "account-7", result.Last, []eventstore.EventData{
			eventstore.JSONEvent("withdrawn", Change{Amount: -70}),
		})
		fmt.Println("conflict:", errors.Is(err, eventstore.ErrWrongExpectedVersion))
	}
	// Output:
	// stored events 0 to 1
	// conflict: false
	// conflict: true
}

func ExampleClient_AppendAsync() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	// Start all appends before waiting for any, so that the client can batch them.
	var pending []*eventstore.PendingWrite
	for _, celsius := range []float64{20.5, 21, 21.5} {
		event := eventstore.JSONEvent("measured", celsius)
		pending = append(pending, client.AppendAsync(ctx, "sensor-1", eventstore.Any, []eventstore.EventData{event}))
	}
	for _, p := range pending {
		result, err := p.Wait(ctx)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("stored event", result.Last)
	}
	// Output:
	// stored event 0
	// stored event 1
	// stored event 2
}

func ExampleClient_AppendStreams() {
	// AppendStreams needs gRPC and a recent server.
	dialect := server.Dialect261()
	dialect.TLS = false
	srv, err := server.Start(server.Config{Dialect: dialect})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()
	ctx := context.Background()
	addr := strings.TrimPrefix(srv.HTTPURL(), "http://")
	client, err := eventstore.Connect(ctx, "kurrentdb://admin:changeit@"+addr+"?tls=false")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	withdrawn := eventstore.JSONEvent("withdrawn", Change{Amount: -30})
	deposited := eventstore.JSONEvent("deposited", Change{Amount: 30})
	results, err := client.AppendStreams(ctx, []eventstore.StreamAppend{
		{Stream: "account-1", Expected: eventstore.NoStream, Events: []eventstore.EventData{withdrawn}},
		{Stream: "account-2", Expected: eventstore.Any, Events: []eventstore.EventData{deposited}},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(results[0].Last, results[1].Last)
	// Output: 0 0
}

// When the outcome of an append is unknown, repeat it with the same event and the same expected version. The server
// recognizes the event's ID and stores it only once.
func ExampleMaybeApplied() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	// Create the event outside the loop, so that every attempt has the same ID.
	deposit := eventstore.JSONEvent("deposited", Change{Amount: 100})
	var result eventstore.WriteResult
	var err error
	for range 3 {
		attempt, cancel := context.WithTimeout(ctx, 30*time.Second)
		result, err = client.AppendOne(attempt, "account-7", eventstore.NoStream, deposit)
		cancel()
		if !eventstore.MaybeApplied(err) {
			break
		}
	}
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("stored event", result.Last)
	// Output: stored event 0
}

func ExampleClient_Delete() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	result, err := client.AppendOne(ctx, "cart-7", eventstore.NoStream, eventstore.JSONEvent("added", "tea"))
	if err != nil {
		log.Fatal(err)
	}
	if _, err := client.Delete(ctx, "cart-7", result.Last); err != nil {
		log.Fatal(err)
	}
	_, err = client.LastEvent(ctx, "cart-7")
	fmt.Println("not found:", errors.Is(err, eventstore.ErrStreamNotFound))

	// A soft-deleted stream can be written again, and its event numbers continue.
	result, err = client.AppendOne(ctx, "cart-7", eventstore.NoStream, eventstore.JSONEvent("added", "coffee"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("stored event", result.Last)
	// Output:
	// not found: true
	// stored event 1
}

func ExampleClient_TruncateBefore() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	_, err := client.Append(ctx, "steps", eventstore.Any, []eventstore.EventData{{Type: "one"}, {Type: "two"}, {Type: "three"}})
	if err != nil {
		log.Fatal(err)
	}
	if err := client.TruncateBefore(ctx, "steps", 2); err != nil {
		log.Fatal(err)
	}
	for e, err := range client.ReadStream(ctx, "steps", eventstore.Start) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(e.Event.Number, e.Event.Type)
	}
	// Output: 2 three
}
