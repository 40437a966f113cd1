package pgxstore_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync"

	"github.com/jackc/pgx/v5"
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

// The code of reference/listener.md. The tests of the store need PostgreSQL, and are in tests/external/sqltest.

func _(ctx context.Context, client *eventstore.Client, pool *pgxpool.Pool, cache *sync.Map) error {
	if err := pgxstore.CreateTable(ctx, pool, "checkpoints"); err != nil {
		return err
	}
	store, err := pgxstore.New(ctx, pool, "checkpoints")
	if err != nil {
		return err
	}
	cfg := listener.Config{Name: "balances", Stream: eventstore.AllStreams, Where: eventstore.Category("account")}
	l, err := listener.NewTx(client, cfg, store, func(ctx context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		tx.Queue(`INSERT INTO balances (account, changes) VALUES ($1, 1)
		ON CONFLICT (account) DO UPDATE SET changes = balances.changes + 1`, e.StreamKey())
		listener.AfterCommit(ctx, func() { cache.Delete(e.StreamKey()) })
		return nil
	})
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

func _(ctx context.Context, client *eventstore.Client, cfg listener.Config, store *pgxstore.Store) error {
	l, err := listener.NewTxBatch(client, cfg, store, func(ctx context.Context, tx *pgxstore.Tx, batch []eventstore.ResolvedEvent) error {
		_, err := tx.CopyFrom(ctx, pgx.Identifier{"history"}, []string{"account", "type"},
			pgx.CopyFromSlice(len(batch), func(i int) ([]any, error) { return []any{batch[i].StreamKey(), batch[i].Event.Type}, nil }))
		return err
	})
	if err != nil {
		return err
	}
	return l.Run(ctx)
}
