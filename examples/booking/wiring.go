package main

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// openStore returns the checkpoint store for all listeners of the process. Do not pass the pool that serves user
// queries. A listener that rebuilds its table from old events would compete with them for connections.
func openStore(ctx context.Context, ownPool *pgxpool.Pool) (*pgxstore.Store, error) {
	err := pgxstore.CreateTable(ctx, ownPool, "checkpoints")
	if err != nil {
		return nil, err
	}
	return pgxstore.New(ctx, ownPool, "checkpoints")
}

// newListener returns the listener that keeps the table nights_v1 up to date. If you move to nights_v2, also rename the
// listener to calendar-v2. Progress is saved by name, so only a new name fills the table from the first event.
func newListener(client *eventstore.Client, store *pgxstore.Store) (*listener.Listener, error) {
	cfg := listener.Config{Name: "calendar-v1", Stream: eventstore.AllStreams, Where: eventstore.Category("room"), Report: true}
	// If an event fails 5 times, postpone it and its room's later events, and carry on with the other rooms.
	cfg.OnFailure = listener.RetryThenHold(5) // no room depends on another
	return listener.NewTx(client, cfg, store, typed.TxHandler(roomEvents, updateNights))
}
