package recipes

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// This file is for users of Extreme, whom docs/appendix/client-mappings.md sends here.

const lastEventsTable = `CREATE TABLE listeners (name text PRIMARY KEY, last_event bigint NOT NULL);`

// lastEvents is a store for listener.NewTx that keeps the number of the last handled event in that table.
type lastEvents struct{ db *sql.DB }

func (s lastEvents) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	var last int64
	err := s.db.QueryRowContext(ctx, "SELECT last_event FROM listeners WHERE name = $1", name).Scan(&last)
	if errors.Is(err, sql.ErrNoRows) {
		return eventstore.Start, listener.ErrNoCheckpoint
	}
	return eventstore.ExpectedVersion(last).Next(), err // After(last) would end Run if last is -1
}

func (s lastEvents) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return s.InTx(ctx, name, func(*sql.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error) { return at, nil })
}

func (s lastEvents) InTx(ctx context.Context, name string, do func(*sql.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	const lock = "INSERT INTO listeners (name, last_event) VALUES ($1, -1) ON CONFLICT (name) DO UPDATE SET name = $1 RETURNING last_event"
	var last int64
	err = tx.QueryRowContext(ctx, lock, name).Scan(&last)
	if err != nil {
		return err
	}
	at, err := do(tx, eventstore.ExpectedVersion(last).Next())
	if err != nil {
		return err
	}
	last, isNumber := at.Number()
	if !isNumber {
		last = -1
	}
	if at != eventstore.ExpectedVersion(last).Next() {
		return fmt.Errorf("%w: an event number cannot hold the checkpoint %q", eventstore.ErrArgument, at)
	}
	_, err = tx.ExecContext(ctx, "UPDATE listeners SET last_event = $2 WHERE name = $1", name, last)
	if err != nil {
		return err
	}
	return tx.Commit()
}

// processPush is the handler, which no longer stores the number itself.
func processPush(ctx context.Context, tx *sql.Tx, e eventstore.ResolvedEvent) error {
	if e.Event == nil || e.Event.Type == "$metadata" {
		return nil // a stream was deleted
	}
	_, err := tx.ExecContext(ctx, "INSERT INTO people VALUES ($1)", e.StreamKey())
	return err
}
