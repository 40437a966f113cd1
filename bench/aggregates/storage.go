package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/server"
)

// storage is used by both libraries.
type storage struct {
	events    eventsrc.Storage
	snapshots eventsrc.SnapshotStorage
	close     func() error
	client    *eventstore.Client // only of the kind server
}

// kinds are the kinds of storages. The slow ones have smaller cases.
var kinds = []struct {
	name             string
	accounts, events int // the defaults of the flags
}{
	{"server", 10_000, 100_000}, // the embedded server in a process of its own, over TCP
	{"memory", 10_000, 100_000}, // the memory of the program
	{"bolt", 2_000, 50_000},
	{"sqlite", 300, 20_000},
	{"postgres", 300, 20_000},
	{"dynamo", 50, 5_000},
}

// start starts what a kind of storage needs, such as the server of a database with its data in a directory. Each call of open
// returns a new storage.
func start(ctx context.Context, kind, folder string) (open func(context.Context) (storage, error), stop func() error, err error) {
	stop = func() error { return nil }
	switch kind {
	case "server":
		open = openServer
	case "memory":
		open = func(context.Context) (storage, error) {
			return storage{eventsrc.Memory(), eventsrc.MemorySnapshots(), stop, nil}, nil
		}
	case "bolt":
		open = func(context.Context) (storage, error) { return openBolt(folder) }
	case "sqlite":
		open = func(ctx context.Context) (storage, error) {
			return openSQL(ctx, sqlstore.SQLite, "sqlite", "file:"+folder+"/sqlite.db?_pragma=busy_timeout(5000)&_pragma=journal_mode(wal)&_pragma=synchronous(off)")
		}
	case "postgres":
		var pg *postgres.Server
		pg, err = postgres.Start() //nolint:contextcheck // stop ends the server
		stop = pg.Stop
		open = func(ctx context.Context) (storage, error) {
			return openSQL(ctx, sqlstore.Postgres, "pgx", pg.URL("postgres"))
		}
	case "dynamo":
		var url string
		url, stop, err = startDynalite(ctx, folder)
		open = func(ctx context.Context) (storage, error) { return openDynamo(ctx, url) }
	}
	return open, stop, err
}

func openServer(ctx context.Context) (storage, error) {
	exe, err := os.Executable()
	if err != nil {
		return storage{}, err
	}
	url, end, err := startProcess(ctx, exec.Command(exe, roleServer), "") //nolint:gosec,noctx // it starts itself, see startProcess
	if err != nil {
		return storage{}, err
	}
	client, err := eventstore.Connect(ctx, url, eventstore.WithCredentials("admin", "changeit"))
	if err != nil {
		return storage{}, errors.Join(err, end())
	}
	return storage{eventsrc.On(client), eventsrc.SnapshotsOn(client), func() error { return errors.Join(client.Close(), end()) }, client}, nil
}

const roleServer = "be-server"

// serve runs the process of the server. It prints the address, and waits for the end of its input.
func serve() error {
	s, err := server.Start(server.Config{})
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(os.Stdout, s.URL())
	_, _ = io.Copy(io.Discard, os.Stdin)
	return errors.Join(err, s.Close())
}
