// Command readside builds a read model of bank accounts and their bookings in two PostgreSQL tables:
//
//	DATABASE_URL=postgres://postgres:secret@127.0.0.1/postgres go run ./chief/examples/readside
//
// If you have no database, start a temporary one in another terminal:
//
//	docker run --rm -p 127.0.0.1:5432:5432 -e POSTGRES_PASSWORD=secret postgres
//
// The program starts everything else. It runs the bank of examples/bank and a read side, opens an account, and waits
// until the tables have its last event. Then it prints them:
//
//	bank_accounts: account, revision, owner, balance
//	88dfdd34-fe28-414c-9372-ccabc0385864 3 Ada 650
//	bank_bookings: account, revision, amount
//	88dfdd34-fe28-414c-9372-ccabc0385864 1 500
//	88dfdd34-fe28-414c-9372-ccabc0385864 2 250
//	88dfdd34-fe28-414c-9372-ccabc0385864 3 -100
//
// The read handler is in tables.go. It is idempotent, so the tables stay correct when an event is redelivered.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/server"
)

func main() {
	url := os.Getenv("DATABASE_URL")
	if url == "" {
		log.Fatal("set DATABASE_URL to a PostgreSQL connection string, such as postgres://postgres:secret@127.0.0.1/postgres")
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Stdout, url); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, out io.Writer, databaseURL string) error {
	db, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer db.Close()
	if _, err := db.Exec(ctx, createTables); err != nil {
		return err
	}

	// This server loses its events on exit, but the PostgreSQL tables keep their rows. Each run therefore uses a new
	// bank account ID, so that its rows don't clash with those of earlier runs.
	srv, err := server.Start(server.Config{})
	if err != nil {
		return err
	}
	defer srv.Close()

	// Give the client a logger that shows warnings. Otherwise, we would not see when handling an event fails.
	warnings := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	client, err := eventstore.Connect(ctx, srv.URL(), eventstore.WithCredentials("admin", "changeit"), eventstore.WithLogger(warnings))
	if err != nil {
		return err
	}
	defer client.Close()

	sides, err := readside.New(client, readside.Config{
		Service: "bank",
		Sides:   []readside.Side{{ID: "tables", Handler: chieftyped.NewReadHandler(tables{db}.handle)}},
	})
	if err != nil {
		return err
	}

	running, stop := context.WithCancel(ctx)
	var group sync.WaitGroup
	group.Go(func() { sides.Run(running) })
	defer group.Wait()
	defer stop()

	id := uuid.NewString()
	revision, err := useBank(ctx, client, id)
	if err != nil {
		return err
	}
	if err := waitFor(ctx, db, id, revision); err != nil {
		return err
	}

	fmt.Fprintln(out, "bank_accounts: account, revision, owner, balance")
	if err := printRows(ctx, out, db, "SELECT account, revision, owner, balance FROM bank_accounts ORDER BY account"); err != nil {
		return err
	}
	fmt.Fprintln(out, "bank_bookings: account, revision, amount")
	return printRows(ctx, out, db, "SELECT account, revision, amount FROM bank_bookings ORDER BY account, revision")
}

// waitFor polls the database until the account's row has reached the given revision.
func waitFor(ctx context.Context, db *pgxpool.Pool, id string, revision uint32) error {
	for {
		var found bool
		err := db.QueryRow(ctx, "SELECT EXISTS (SELECT FROM bank_accounts WHERE account = $1 AND revision >= $2)", id, revision).Scan(&found)
		if err != nil || found {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func printRows(ctx context.Context, out io.Writer, db *pgxpool.Pool, query string) error {
	rows, err := db.Query(ctx, query)
	if err != nil {
		return err
	}
	defer rows.Close()

	for rows.Next() {
		values, err := rows.Values()
		if err != nil {
			return err
		}
		fmt.Fprintln(out, values...)
	}
	return rows.Err()
}
