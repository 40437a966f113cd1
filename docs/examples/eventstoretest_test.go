package examples_test

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// The code of how-to/test-a-service.md.

func TestAnOrderIsStored(t *testing.T) {
	client := eventstoretest.Run(t).Client(t)
	_, err := client.AppendOne(t.Context(), "order-7", eventstore.NoStream, eventstore.JSONEvent("placed", nil))
	if err != nil {
		t.Fatal(err)
	}
	last, err := client.LastEvent(t.Context(), "order-7")
	if err != nil {
		t.Fatal(err)
	}
	if last.Event.Type != "placed" {
		t.Errorf("the last event is %s", last.Event.Type)
	}
}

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

func TestALostReplyDoesNotRepeatTheOrder(t *testing.T) {
	srv := eventstoretest.Run(t)
	client := srv.Client(t)
	var lost atomic.Bool
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.WriteEventsCompleted && lost.CompareAndSwap(false, true) {
			return eventstoretest.Cut
		}
		return eventstoretest.Pass
	})
	result, err := client.AppendOne(t.Context(), "order-8", eventstore.NoStream, eventstore.JSONEvent("placed", nil))
	if err != nil {
		t.Fatal(err)
	}
	if result.Last != 0 {
		t.Errorf("the last event has the number %d", result.Last)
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

func TestOrdersSurviveTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		client := nodes.Client(t)
		nodes.Kill(nodes.Leader())
		_, err := client.AppendOne(t.Context(), "order-9", eventstore.NoStream, eventstore.JSONEvent("placed", nil))
		if err != nil {
			t.Fatal(err)
		}
	})
}
