package examples_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// What how-to/test-a-service.md says about Dev and about logs. Its tests are in the directories accounttests and billing.

func TestAnOrderAndItsInvoiceAreStoredOverGRPC(t *testing.T) {
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	_, err := client.AppendStreams(t.Context(), []eventstore.StreamAppend{
		{Stream: "order-7", Expected: eventstore.NoStream, Events: []eventstore.EventData{eventstore.JSONEvent("placed", nil)}},
		{Stream: "invoice-7", Expected: eventstore.NoStream, Events: []eventstore.EventData{eventstore.JSONEvent("issued", nil)}},
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestAPingWaitsForAPausedServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		client := srv.Client(t, eventstore.WithLogger(slog.New(slog.NewTextHandler(t.Output(), nil)))) // shown if the test fails
		srv.Pause()
		time.AfterFunc(time.Hour, srv.Resume) // an hour that takes milliseconds
		if err := client.Ping(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
