package pgxstore_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// This keeps the name of each user in the table users (id text PRIMARY KEY, name text).
func Example() {
	handle := func(_ context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		var user struct{ Name string }
		err := e.Event.Decode(&user)
		if err != nil {
			return err
		}

		switch e.Event.Type {
		case "registered":
			tx.Queue("INSERT INTO users VALUES ($1, $2)", e.StreamKey(), user.Name)
		case "renamed":
			tx.QueueOne("UPDATE users SET name = $2 WHERE id = $1", e.StreamKey(), user.Name)
		default:
			return fmt.Errorf("unknown event type %q", e.Event.Type)
		}
		return nil
	}
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	client, err := eventstore.Connect(ctx, os.Getenv("EVENTSTORE_URL"))
	check(err)
	defer client.Close()

	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	check(err)
	defer pool.Close()

	check(pgxstore.CreateTable(ctx, pool, "checkpoints"))
	store, err := pgxstore.New(ctx, pool, "checkpoints")
	check(err)

	cfg := listener.Config{Name: "users-v1", Stream: eventstore.AllStreams, Where: eventstore.Category("user"), Report: true}
	l, err := listener.NewTx(client, cfg, store, handle)
	check(err)
	check(l.Run(ctx))
}
