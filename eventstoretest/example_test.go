package eventstoretest_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// t stands for the test that contains an example's code. TestExamples sets it and runs them.
var t *testing.T

func ExampleRun() {
	srv := eventstoretest.Run(t)
	client := srv.Client(t)

	if _, err := client.Append(t.Context(), "account-7", eventstore.NoStream, []eventstore.EventData{{Type: "Opened"}}); err != nil {
		t.Fatal(err)
	}
	srv.Cut() // the client reconnects
	if _, err := client.ReadEvent(t.Context(), "account-7", eventstore.Start); err != nil {
		t.Error(err)
	}
}

func ExampleCluster() {
	cluster := eventstoretest.Cluster(t, 3)
	client := cluster.Client(t)

	cluster.Kill(cluster.Leader()) // the client fails over to the next leader
	if _, err := client.Append(t.Context(), "account-7", eventstore.NoStream, []eventstore.EventData{{Type: "Opened"}}); err != nil {
		t.Error(err)
	}
}

func ExampleServer_Intercept() {
	srv := eventstoretest.Run(t)
	var attempts atomic.Int32
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command != messages.WriteEvents {
			return eventstoretest.Pass
		}
		attempt := attempts.Add(1)
		if attempt == 1 {
			return eventstoretest.TooBusy() // the client retries
		}
		return eventstoretest.Pass
	})

	_, err := srv.Client(t).AppendOne(t.Context(), "account-7", eventstore.NoStream, eventstore.EventData{Type: "Opened"})
	if err != nil || attempts.Load() != 2 {
		t.Errorf("got %v after %d attempts, want success after 2", err, attempts.Load())
	}
}

func ExampleServer_Refuse() {
	srv := eventstoretest.Run(t)
	client := srv.Client(t)

	srv.Refuse()
	srv.Cut() // without Cut, the client would keep its connection
	time.AfterFunc(100*time.Millisecond, srv.Accept)

	if err := client.Ping(t.Context()); err != nil { // the call waits until the server accepts connections again
		t.Error(err)
	}
}

func ExampleServer_Pause() {
	srv := eventstoretest.Run(t)
	client := srv.Client(t)

	srv.Pause()
	time.AfterFunc(100*time.Millisecond, srv.Resume)

	if err := client.Ping(t.Context()); err != nil { // the call waits until then
		t.Error(err)
	}
}

func ExampleServer_SlowReads() {
	srv := eventstoretest.Run(t)
	srv.SlowReads(64 << 10) // 64 KiB per second
	defer srv.SlowReads(0)

	client := srv.Client(t) // everything still works, but slowly
	if err := client.Ping(t.Context()); err != nil {
		t.Error(err)
	}
}

func ExampleTLS() {
	srv := eventstoretest.Run(t, eventstoretest.TLS())
	client, err := eventstore.Connect(t.Context(), srv.URL()) // tls://...?tlsCA=...
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()

	if err := client.Ping(t.Context()); err != nil {
		t.Error(err)
	}
}

func ExampleClock() {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	srv := eventstoretest.Run(t, eventstoretest.Clock(func() time.Time { return now }))
	client := srv.Client(t)

	_, err := client.AppendOne(t.Context(), "account-7", eventstore.NoStream, eventstore.EventData{Type: "Opened"})
	if err != nil {
		t.Fatal(err)
	}
	e, err := client.LastEvent(t.Context(), "account-7")
	if err != nil {
		t.Fatal(err)
	}
	if !e.Event.Created.Equal(now) {
		t.Errorf("the event was created at %v, want %v", e.Event.Created, now)
	}
}
