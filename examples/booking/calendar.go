package main

import (
	"context"
	"database/sql"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed"
)

// calendar is the read model: a table of all nights that are reserved or confirmed.
type calendar struct {
	db       *sql.DB
	listener *listener.Listener
}

func openCalendar(ctx context.Context, client *eventstore.Client, db *sql.DB) (*calendar, error) {
	// until is when a reservation expires, in Unix milliseconds, or NULL once it is confirmed.
	_, err := db.ExecContext(ctx, `
		CREATE TABLE IF NOT EXISTS nights (room TEXT, night TEXT, guest TEXT, until INTEGER, PRIMARY KEY (room, night));
		CREATE INDEX IF NOT EXISTS nights_until ON nights (until)`)
	if err != nil {
		return nil, err
	}
	if err := sqlstore.CreateTable(ctx, db, sqlstore.SQLite, "checkpoints"); err != nil {
		return nil, err
	}
	store, err := sqlstore.New(ctx, db, sqlstore.SQLite, "checkpoints")
	if err != nil {
		return nil, err
	}
	l, err := listener.NewTx(client, listener.Config{Name: "calendar", Stream: "$ce-room"}, store, typed.TxHandler(roomEvents, updateNights))
	return &calendar{db: db, listener: l}, err
}

func updateNights(ctx context.Context, tx *sql.Tx, e typed.Event[RoomEvent]) (err error) {
	room := e.StreamKey()
	switch e := e.Value.(type) {
	case Reserved:
		_, err = tx.ExecContext(ctx, "INSERT INTO nights VALUES (?, ?, ?, ?)", room, e.Night, e.Guest, e.Until.UnixMilli())
	case Confirmed:
		_, err = tx.ExecContext(ctx, "UPDATE nights SET until = NULL WHERE room = ? AND night = ?", room, e.Night)
	case Released:
		_, err = tx.ExecContext(ctx, "DELETE FROM nights WHERE room = ? AND night = ?", room, e.Night)
	}
	return err
}

// entry is a row of the calendar.
type entry struct {
	room, night, guest string
	isConfirmed        bool
}

func (c *calendar) ofRoom(ctx context.Context, room string) ([]entry, error) {
	return c.query(ctx, "SELECT room, night, guest, until IS NULL FROM nights WHERE room = ? ORDER BY night", room)
}

func (c *calendar) expired(ctx context.Context, now time.Time) ([]entry, error) {
	return c.query(ctx, "SELECT room, night, guest, until IS NULL FROM nights WHERE until <= ?", now.UnixMilli())
}

func (c *calendar) query(ctx context.Context, query string, arg any) ([]entry, error) {
	rows, err := c.db.QueryContext(ctx, query, arg)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var entries []entry
	for rows.Next() {
		var e entry
		if err := rows.Scan(&e.room, &e.night, &e.guest, &e.isConfirmed); err != nil {
			return nil, err
		}
		entries = append(entries, e)
	}
	return entries, rows.Err()
}
