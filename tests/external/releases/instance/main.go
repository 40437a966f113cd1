// Command instance runs one replica of a read model for the test in the directory above. It must also compile with the last release.
//
// It adds a row for each event, so an event that takes effect twice or out of order shows. An event of the type "bad" fails until
// its stream is in the table fixed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

var (
	target     = flag.String("target", "", "the connection string of the event store")
	database   = flag.String("database", "", "the connection string of PostgreSQL")
	release    = flag.String("release", "", "the name that the rows get")
	partitions = flag.Int("partitions", 0, "Config.Partitions")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // it ends with the process of the test
		stop()
	}()
	err := run(ctx)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	client, err := eventstore.Connect(ctx, *target)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	pool, err := pgxpool.New(ctx, *database)
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := pgxstore.New(ctx, pool, "checkpoints")
	if err != nil {
		return err
	}
	l, err := listener.NewTx(client, listener.Config{
		Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order"),
		Partitions: *partitions, OnFailure: listener.RetryThenHold(1), LeaseTTL: 2 * time.Second,
	}, store, apply)
	if err != nil {
		return err
	}
	_, _ = fmt.Fprintln(os.Stdout, "started")
	return l.Run(ctx)
}

func apply(ctx context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
	if e.Event.Type == "bad" {
		var isFixed bool
		err := tx.QueryRow(ctx, `SELECT EXISTS (SELECT FROM fixed WHERE stream = $1)`, e.Event.Stream).Scan(&isFixed)
		if err != nil {
			return err
		}
		if !isFixed {
			return errors.New("a bad event")
		}
	}
	_, err := tx.Exec(ctx, `INSERT INTO effects (stream, number, release) VALUES ($1, $2, $3)`, e.Event.Stream, e.Event.Number, *release)
	return err
}
