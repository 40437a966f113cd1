package recipes

import (
	"context"
	"database/sql"

	_ "github.com/jackc/pgx/v5/stdlib" // registers the driver "pgx"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// runOrderTotals keeps the table order_totals up to date until ctx is done.
func runOrderTotals(ctx context.Context, client *eventstore.Client, databaseURL string) error {
	db, err := sql.Open("pgx", databaseURL)
	if err != nil {
		return err
	}
	defer db.Close()

	// In production, create this table in a migration.
	_, err = db.ExecContext(ctx, `CREATE TABLE IF NOT EXISTS order_totals (id text PRIMARY KEY, cents bigint NOT NULL)`)
	if err != nil {
		return err
	}
	err = sqlstore.CreateTable(ctx, db, sqlstore.Postgres, "checkpoints")
	if err != nil {
		return err
	}
	store, err := sqlstore.New(ctx, db, sqlstore.Postgres, "checkpoints")
	if err != nil {
		return err
	}

	cfg := listener.Config{Name: "order-totals-v1", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}
	l, err := listener.NewTx(client, cfg, store, addToTotal)
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

// addToTotal is the handler. The listener commits tx together with the checkpoint.
func addToTotal(ctx context.Context, tx *sql.Tx, e eventstore.ResolvedEvent) error {
	if e.Event.Type != "item-added" {
		return nil
	}
	var item struct{ Cents int64 }
	err := e.Event.Decode(&item)
	if err != nil {
		return err
	}
	const add = `INSERT INTO order_totals VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET cents = order_totals.cents + $2`
	_, err = tx.ExecContext(ctx, add, e.StreamKey(), item.Cents) // the key of the stream order-7 is 7
	return err
}
