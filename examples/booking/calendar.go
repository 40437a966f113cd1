package main

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// calendarTables has a row for each night that is reserved or confirmed. The column "until" is when a reservation
// expires, or NULL once it is confirmed.
const calendarTables = `CREATE TABLE nights (room text, night text, guest text, until timestamptz, PRIMARY KEY (room, night))`

var calendarModel = pgxstore.NewModel("calendar", 1, calendarTables).From(roomEvents, "room").
	On(onReserved).On(onConfirmed).On(onReleased)

func onReserved(_ context.Context, tx *pgxstore.Tx, e typed.Event[Reserved]) error {
	tx.Queue("INSERT INTO nights VALUES ($1, $2, $3, $4)", e.StreamKey(), e.Value.Night, e.Value.Guest, e.Value.Until)
	return nil
}

func onConfirmed(_ context.Context, tx *pgxstore.Tx, e typed.Event[Confirmed]) error {
	tx.QueueOne("UPDATE nights SET until = NULL WHERE room = $1 AND night = $2", e.StreamKey(), e.Value.Night)
	return nil
}

func onReleased(_ context.Context, tx *pgxstore.Tx, e typed.Event[Released]) error {
	tx.Queue("DELETE FROM nights WHERE room = $1 AND night = $2", e.StreamKey(), e.Value.Night)
	return nil
}

// openCalendar finds the tables that fit calendarModel, or creates empty ones. The caller runs their listener.
func openCalendar(ctx context.Context, client *eventstore.Client, pool *pgxpool.Pool) (*pgxstore.Build, error) {
	cfg := listener.Config{Report: true}
	// If an event fails 5 times, postpone it and its room's later events, and carry on with the other rooms.
	cfg.OnFailure = listener.RetryThenHold(5) // no room depends on another
	return calendarModel.Open(ctx, client, pool, cfg)
}

// entry is a row of the calendar.
type entry struct {
	Room, Night, Guest string
	IsConfirmed        bool
}

// nightsOf returns the nights of a room, once the calendar has the write that the token identifies.
func nightsOf(ctx context.Context, calendar *pgxstore.Build, room string, token eventsrc.Token) ([]entry, error) {
	const query = "SELECT room, night, guest, until IS NULL FROM nights WHERE room = $1 ORDER BY night"
	rows, err := calendar.After(token).Query(ctx, query, room)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[entry])
}
