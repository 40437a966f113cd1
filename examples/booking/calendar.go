package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// calendar is the read model: a table of all nights that are reserved or confirmed.
type calendar struct {
	pool     *pgxpool.Pool
	listener *listener.Listener
}

func openCalendar(ctx context.Context, client *eventstore.Client, pool *pgxpool.Pool, store *pgxstore.Store) (*calendar, error) {
	// The advisory lock keeps replicas that start together from creating the table at the same time. The column "until"
	// is when a reservation expires, or NULL once it is confirmed.
	_, err := pool.Exec(ctx, `SELECT pg_advisory_xact_lock(1);
		CREATE TABLE IF NOT EXISTS nights_v1 (room text, night text, guest text, until timestamptz, PRIMARY KEY (room, night));
		CREATE INDEX IF NOT EXISTS nights_v1_until ON nights_v1 (until)`)
	if err != nil {
		return nil, err
	}

	l, err := newListener(client, store)
	return &calendar{pool: pool, listener: l}, err
}

func updateNights(_ context.Context, tx *pgxstore.Tx, e typed.Event[RoomEvent]) error {
	room := e.StreamKey()
	switch e := e.Value.(type) {
	case Reserved:
		tx.Queue("INSERT INTO nights_v1 VALUES ($1, $2, $3, $4)", room, e.Night, e.Guest, e.Until)
	case Confirmed:
		tx.QueueOne("UPDATE nights_v1 SET until = NULL WHERE room = $1 AND night = $2", room, e.Night)
	case Released:
		tx.Queue("DELETE FROM nights_v1 WHERE room = $1 AND night = $2", room, e.Night)
	}
	return nil
}

// reset empties the calendar, so that the listener builds it again, even if the listener runs in another process.
func (c *calendar) reset(ctx context.Context) error {
	return listener.Reset(ctx, c.listener, func(ctx context.Context, tx *pgxstore.Tx) error {
		_, err := tx.Exec(ctx, "TRUNCATE nights_v1")
		return err
	})
}

// entry is a row of the calendar.
type entry struct {
	Room, Night, Guest string
	IsConfirmed        bool
}

func (c *calendar) ofRoom(ctx context.Context, room string) ([]entry, error) {
	return c.query(ctx, "SELECT room, night, guest, until IS NULL FROM nights_v1 WHERE room = $1 ORDER BY night", room)
}

func (c *calendar) expired(ctx context.Context, now time.Time) ([]entry, error) {
	return c.query(ctx, "SELECT room, night, guest, until IS NULL FROM nights_v1 WHERE until <= $1", now)
}

func (c *calendar) query(ctx context.Context, query string, arg any) ([]entry, error) {
	rows, err := c.pool.Query(ctx, query, arg)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[entry])
}
