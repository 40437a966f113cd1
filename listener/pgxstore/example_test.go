package pgxstore_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// This keeps the name of each user in a table, and queries it after a write.
func Example() {
	type (
		Registered struct{ Name string }
		Renamed    struct{ Name string }
	)
	events := typed.NewRegistry[any](typed.JSON[Registered]("registered"), typed.JSON[Renamed]("renamed"))

	model := pgxstore.NewModel("users", 1, `CREATE TABLE users (id text PRIMARY KEY, name text)`).
		From(events, "user").
		On(func(_ context.Context, tx *pgxstore.Tx, e typed.Event[Registered]) error {
			tx.Queue("INSERT INTO users VALUES ($1, $2)", e.StreamKey(), e.Value.Name)
			return nil
		}).
		On(func(_ context.Context, tx *pgxstore.Tx, e typed.Event[Renamed]) error {
			tx.QueueOne("UPDATE users SET name = $2 WHERE id = $1", e.StreamKey(), e.Value.Name)
			return nil
		})
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}

	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()

	client, err := eventstore.Connect(ctx, os.Getenv("EVENTSTORE_URL"))
	check(err)
	defer client.Close()

	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	check(err)
	defer pool.Close()

	users, err := model.Open(ctx, client, pool, listener.Config{Report: true})
	check(err)
	var running sync.WaitGroup
	running.Go(func() { check(users.Listener.Run(ctx)) })

	written, err := client.Append(ctx, "user-7", eventstore.NoStream, events.Encode(Registered{"ann"}, Renamed{"anna"}))
	check(err)
	token := eventsrc.Token{Stream: "user-7", Sequence: int64(written.Last)} // an aggregate returns its own

	var name string
	check(users.After(token).QueryRow(ctx, "SELECT name FROM users WHERE id = $1", "7").Scan(&name))
	fmt.Println(name) // anna

	stop()
	running.Wait()
}

// This keeps the name of each user in a table that the program owns: users (id text PRIMARY KEY, name text).
func ExampleNew() {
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
