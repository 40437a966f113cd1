package eventstore_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// connected starts the embedded server and connects to it.
func connected(ctx context.Context) (*eventstore.Client, func()) {
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	client, err := eventstore.Connect(ctx, srv.AdminURL())
	if err != nil {
		log.Fatal(err)
	}
	return client, func() { _ = client.Close(); _ = srv.Close() }
}

func Example() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	result, err := client.Append(ctx, "account-7", eventstore.NoStream, []eventstore.EventData{
		eventstore.JSONEvent("opened", map[string]string{"owner": "Ada"}),
	})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := client.Append(ctx, "account-7", result.Last, []eventstore.EventData{{Type: "noted", Data: []byte("plain bytes")}}); err != nil {
		log.Fatal(err)
	}
	for e, err := range client.ReadStream(ctx, "account-7", eventstore.Start) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(e.Event.Number, e.Event.Type, string(e.Event.Data))
	}
	// Output:
	// 0 opened {"owner":"Ada"}
	// 1 noted plain bytes
}

func ExampleConnect() {
	// The embedded server stands in for a real one here.
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := eventstore.Connect(ctx, srv.URL(), // such as "tcp://127.0.0.1:1113"
		eventstore.WithCredentials("admin", "changeit"),
		eventstore.WithAuthenticate(),
		eventstore.WithName("billing"),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	fmt.Println(client.State().Phase)
	// Output: connected
}

func ExampleWrongExpectedVersionError() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	_, err := client.Append(ctx, "account-7", 41, []eventstore.EventData{{Type: "noted"}})
	var wrong *eventstore.WrongExpectedVersionError
	if errors.As(err, &wrong) {
		fmt.Println(wrong)
		fmt.Println("actual version:", wrong.Actual)
	}
	// Output:
	// wrong expected version: expected 41, but the stream has no events
	// actual version: no stream
}

func ExampleClient_ReadStream_backward() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	_, err := client.Append(ctx, "steps", eventstore.Any, []eventstore.EventData{{Type: "one"}, {Type: "two"}, {Type: "three"}})
	if err != nil {
		log.Fatal(err)
	}
	for e, err := range client.ReadStream(ctx, "steps", eventstore.End, eventstore.Backward(), eventstore.Limit(2)) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(e.Event.Type)
	}
	// Output:
	// three
	// two
}

// To change metadata, read it, change the fields, and write it with the version that was read.
func ExampleClient_SetMetadata() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	m, err := client.Metadata(ctx, "account-7")
	if err != nil {
		log.Fatal(err)
	}
	m.MaxCount = 1000
	m.ACL = &eventstore.ACL{Write: []string{"teller"}}
	if _, err := client.SetMetadata(ctx, "account-7", m.Version, m); err != nil {
		log.Fatal(err)
	}
	m, err = client.Metadata(ctx, "account-7")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(m.Version, string(m.Raw))
	// Output: 0 {"$acl":{"$w":"teller"},"$maxCount":1000}
}

// Call sends a raw request of the TCP protocol.
func ExampleClient_Call() {
	ctx := context.Background()
	client, cleanup := connected(ctx)
	defer cleanup()

	reply, err := client.Call(ctx, messages.Raw(messages.Ping, []byte("hello")))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(reply.Command, string(reply.Body))
	// Output: Pong hello
}

func ExampleCheckpoint() {
	// A checkpoint can be stored as a string.
	text, _ := eventstore.After(41).MarshalText()
	var from eventstore.Checkpoint
	if err := from.UnmarshalText(text); err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(text), from == eventstore.After(41))
	// Output: after 41 true
}

// latency is a hook that is called at the end of each call.
type latency struct{}

func (latency) OnCallEnd(info eventstore.CallEndInfo) {
	fmt.Println(info.Command, "attempts:", info.Attempts, "error:", info.Err)
}

func ExampleWithHooks() {
	srv, err := server.Start(server.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer srv.Close()
	ctx := context.Background()
	client, err := eventstore.Connect(ctx, srv.URL(), eventstore.WithHooks(latency{}))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if err := client.Ping(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: Ping attempts: 1 error: <nil>
}

func ExampleParseTarget() {
	for _, s := range []string{
		"esdb+discover://admin:changeit@nodes.example?nodePreference=follower",
		"gossip://admin:changeit@node1,node2:2114?preference=follower",
		"ConnectTo=discover://nodes.example; UseSslConnection=true; Operation Timeout=2000",
		"tcp://node?maxAttempt=3",
	} {
		target, err := eventstore.ParseTarget(s)
		if err != nil {
			fmt.Println(err)
			continue
		}
		fmt.Println(target)
	}
	// Output:
	// kurrentdb+discover://admin:xxxxx@nodes.example:2113?preference=follower
	// gossip://admin:xxxxx@node1:2113,node2:2114?preference=follower
	// discover://nodes.example:2113?timeout=2s&tls=true
	// invalid argument: connection string: unknown key "maxAttempt", did you mean "maxAttempts"? (docs/reference/settings.md lists all keys)
}
