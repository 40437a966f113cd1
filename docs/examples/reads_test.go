package examples_test

import (
	"context"
	"fmt"
	"log"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// The code of reference/reads.md.

func _(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadStream(ctx, "account-7", eventstore.Start) {
		if err != nil {
			return err
		}
		fmt.Println(e.Event.Number, e.Event.Type)
	}
	return nil
}

func printPeriod(ctx context.Context, client *eventstore.Client, begin, end time.Time) error {
	from, err := subscription.Since(ctx, client, "account-7", begin)
	if err != nil {
		return err
	}
	for e, err := range client.ReadStream(ctx, "account-7", from) {
		if err != nil {
			return err
		}
		if !e.Original().Created.Before(end) {
			break
		}
		fmt.Println(e.Event.Number, e.Event.Type)
	}
	return nil
}

func Example_period() {
	var hour atomic.Int64
	at := func(hour int64) time.Time { return time.Date(2026, 1, 31, int(hour), 0, 0, 0, time.UTC) }
	srv, err := server.Start(server.Config{HTTP: server.Off, Now: func() time.Time { return at(hour.Load()) }})
	exitOn(err)
	defer srv.Close()
	ctx := context.Background()
	client, err := eventstore.Connect(ctx, srv.AdminURL())
	exitOn(err)
	defer client.Close()
	for _, eventType := range []string{"opened", "deposited", "withdrawn", "closed"} {
		hour.Add(1)
		_, err = client.AppendOne(ctx, "account-7", eventstore.Any, eventstore.JSONEvent(eventType, nil))
		exitOn(err)
	}

	exitOn(printPeriod(ctx, client, at(2), at(4)))
	// Output:
	// 1 deposited
	// 2 withdrawn
}

func printStreams(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadStream(ctx, "$streams", eventstore.Start, eventstore.RawLinks()) {
		if err != nil {
			return err
		}
		_, name, _ := strings.Cut(string(e.Original().Data), "@")
		fmt.Println(name)
	}
	return nil
}

func Example_streams() {
	srv, err := server.Start(server.Config{HTTP: server.Off, Projections: true})
	exitOn(err)
	defer srv.Close()
	ctx := context.Background()
	client, err := eventstore.Connect(ctx, srv.AdminURL())
	exitOn(err)
	defer client.Close()
	for _, stream := range []string{"account-7", "account-7", "user-zoë@example.org"} {
		_, err = client.AppendOne(ctx, stream, eventstore.Any, eventstore.JSONEvent("noted", nil))
		exitOn(err)
	}
	sub, err := subscription.Open(ctx, client, subscription.Config{Stream: "$streams", From: eventstore.At(1)})
	exitOn(err)
	defer sub.Close()
	_, err = sub.Recv(ctx) // the projection has caught up
	exitOn(err)

	exitOn(printStreams(ctx, client))
	// Output:
	// account-7
	// user-zoë@example.org
}

func exitOn(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func _(ctx context.Context, client *eventstore.Client) error {
	for e, err := range client.ReadAll(ctx, eventstore.Start, eventstore.Category("account")) {
		if err != nil {
			return err
		}
		fmt.Println(e.Position, e.Event.Stream, e.Event.Type)
	}
	return nil
}

func countEvents(ctx context.Context, client *eventstore.Client) (int, error) {
	count := 0
	for _, err := range client.ReadAll(ctx, eventstore.Start, eventstore.ExcludeSystemEvents()) {
		if err != nil {
			return 0, err
		}
		count++
	}
	return count, nil
}

func TestCountingAllLeavesOutLinksAndIncludesDeletedEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections()).Client(t)
		placeOrders(t, client, 3)
		_, err := client.Delete(t.Context(), "orders", eventstore.Any)
		require.NoError(t, err)
		time.Sleep(time.Second) // for the projections
		count, err := countEvents(t.Context(), client)
		require.NoError(t, err)
		require.Equal(t, 3, count)
	})
}
