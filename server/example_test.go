package server_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

func ExampleStart() {
	s, err := server.Start(server.Config{})
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = s.Close() }()

	ctx := context.Background()
	client, err := eventstore.Connect(ctx, s.URL())
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = client.Close() }()

	events := []eventstore.EventData{{Type: "Opened"}, {Type: "Deposited"}}
	if _, err := client.Append(ctx, "account-7", eventstore.NoStream, events); err != nil {
		log.Panic(err)
	}
	for e, err := range client.ReadStream(ctx, "account-7", eventstore.Start) {
		if err != nil {
			log.Panic(err)
		}
		fmt.Println(e.Event.Number, e.Event.Type)
	}
	// Output:
	// 0 Opened
	// 1 Deposited
}

// Only administrators may write to a stream whose name begins with $.
func ExampleServer_AdminURL() {
	s, err := server.Start(server.Config{})
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = s.Close() }()

	ctx := context.Background()
	client, err := eventstore.Connect(ctx, s.AdminURL())
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = client.Close() }()

	_, err = client.Append(ctx, "$audit", eventstore.NoStream, []eventstore.EventData{{Type: "started"}})
	fmt.Println(err)
	// Output: <nil>
}

// A backup is a database file. To restore it, start a server on the directory that contains it.
func ExampleServer_Backup() {
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()

	s, err := server.Start(server.Config{DB: filepath.Join(dir, "live")})
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = s.Close() }()

	file, err := os.Create(filepath.Join(dir, "eventstore.db"))
	if err != nil {
		log.Panic(err)
	}
	if err := s.Backup(context.Background(), file); err != nil {
		log.Panic(err)
	}
	if err := file.Close(); err != nil {
		log.Panic(err)
	}

	restored, err := server.Start(server.Config{DB: dir})
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = restored.Close() }()
	fmt.Println("restored")
	// Output: restored
}

// Choose the dialect from the version that you run in production.
func ExampleParseDialect() {
	dialect, err := server.ParseDialect("22.10.5")
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(dialect == server.Dialect226())

	dialect.TLS = false // run without a certificate
	s, err := server.Start(server.Config{Dialect: dialect})
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = s.Close() }()
	// Output: true
}

func ExampleStartCluster() {
	cluster, err := server.StartCluster(3, server.Config{})
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = cluster.Close() }()

	ctx := context.Background()
	if err := cluster.WaitReady(ctx); err != nil { // the first election takes a second or two
		log.Panic(err)
	}
	client, err := eventstore.Connect(ctx, cluster.AdminURL())
	if err != nil {
		log.Panic(err)
	}
	defer func() { _ = client.Close() }()

	leader, _ := cluster.Leader()
	if err := cluster.Kill(leader); err != nil {
		log.Panic(err)
	}
	// The client fails over to the new leader.
	if _, err := client.Append(ctx, "account-7", eventstore.NoStream, []eventstore.EventData{{Type: "Opened"}}); err != nil {
		log.Panic(err)
	}
}
