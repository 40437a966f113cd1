package sqlstore_test

import (
	"context"
	"database/sql"
	"log"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// You can run this in several processes: one is active and the others stand by. Each event changes the balances
// exactly once. Any PostgreSQL driver works.
func Example() {
	project := func(ctx context.Context, db *sql.DB, client *eventstore.Client) error {
		if err := sqlstore.CreateTable(ctx, db, sqlstore.Postgres, "checkpoints"); err != nil {
			return err
		}
		store, err := sqlstore.New(ctx, db, sqlstore.Postgres, "checkpoints")
		if err != nil {
			return err
		}

		l, err := listener.NewTx(client, listener.Config{
			Name:       "balances",
			Stream:     eventstore.AllStreams,
			Where:      eventstore.Category("account"),
			OnCaughtUp: func(context.Context) { log.Print("caught up") },
		}, store, func(ctx context.Context, tx *sql.Tx, e eventstore.ResolvedEvent) error {
			if e.Event == nil {
				return nil // a link to an event that was deleted
			}
			_, err := tx.ExecContext(ctx, "UPDATE balances SET n = n + 1 WHERE id = $1", e.Event.Stream)
			return err
		})
		if err != nil {
			return err
		}

		return l.Run(ctx)
	}
	_ = project
}
