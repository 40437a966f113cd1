package main

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// openStore returns the store for all listeners of the process. It has its own pool, so that a rebuild and the queries
// do not wait for each other.
func openStore(ctx context.Context, ownPool *pgxpool.Pool) (*pgxstore.Store, error) {
	err := pgxstore.CreateTable(ctx, ownPool, "checkpoints")
	if err != nil {
		return nil, err
	}
	return pgxstore.New(ctx, ownPool, "checkpoints")
}

// newListener returns the listener that keeps the calendar up to date. Its name has the same version as the table.
func newListener(client *eventstore.Client, store *pgxstore.Store) (*listener.Listener, error) {
	cfg := listener.Config{Name: "calendar-v1", Stream: eventstore.AllStreams, Where: eventstore.Category("room"), Report: true}
	cfg.OnFailure = listener.RetryThenHold(5) // no room depends on another
	return listener.NewTx(client, cfg, store, typed.TxHandler(roomEvents, updateNights))
}
