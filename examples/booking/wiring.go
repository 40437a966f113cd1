package main

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// openStore returns the checkpoint store for all listeners of the process. Give it a connection pool of its own, so
// that a rebuild of the calendar and the queries do not wait for each other.
func openStore(ctx context.Context, ownPool *pgxpool.Pool) (*pgxstore.Store, error) {
	err := pgxstore.CreateTable(ctx, ownPool, "checkpoints")
	if err != nil {
		return nil, err
	}
	return pgxstore.New(ctx, ownPool, "checkpoints")
}

// newListener returns the listener that keeps the calendar up to date. The listener's name ends in the same version as
// the table nights_v1.
func newListener(client *eventstore.Client, store *pgxstore.Store) (*listener.Listener, error) {
	cfg := listener.Config{Name: "calendar-v1", Stream: eventstore.AllStreams, Where: eventstore.Category("room"), Report: true}
	cfg.OnFailure = listener.RetryThenHold(5) // no room depends on another
	return listener.NewTx(client, cfg, store, typed.TxHandler(roomEvents, updateNights))
}
