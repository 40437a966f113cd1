package recipes

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/manual"
	"github.com/goeventstore/eventstore/listener"
)

// The code of how-to/migrate.md.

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

func processPush(ctx context.Context, tx *sql.Tx, e eventstore.ResolvedEvent) error {
	if e.Event == nil || e.Event.Type == "$metadata" {
		return nil // a stream was deleted
	}
	_, err := tx.ExecContext(ctx, "INSERT INTO people VALUES ($1)", e.StreamKey())
	return err
}

func TestTwoReplicasContinueAtTheNumberOfAnExtremeListener(t *testing.T) {
	f := newFixture(t)
	client, db := f.client, f.db
	f.exec(t, manual.Code(t, "how-to/migrate.md", "CREATE TABLE listeners")+"CREATE TABLE people (id text)")
	for _, id := range []string{"a", "b", "c"} {
		_, err := client.AppendOne(t.Context(), "person-"+id, eventstore.Any, eventstore.JSONEvent("created", id))
		require.NoError(t, err)
	}
	for row, want := range map[string]string{"'other', 1": "abc", "'people', -1": "abc", "'people', 0": "bc"} {
		f.exec(t, "TRUNCATE listeners, people; INSERT INTO listeners VALUES ("+row+")")
		ctx, stop := context.WithCancel(t.Context())
		var replicas, waits sync.WaitGroup
		for range 2 {
			l, err := listener.NewTx(client, listener.Config{Name: "people", Stream: "$ce-person"}, lastEvents{db}, processPush)
			require.NoError(t, err)
			replicas.Go(func() {
				defer stop()
				assert.NoError(t, l.Run(ctx))
			})
			waits.Go(func() { assert.NoError(t, l.WaitFor(ctx, "person-c", 0)) })
		}
		waits.Wait()
		stop()
		replicas.Wait()
		var got string
		const query = "SELECT string_agg(id, '' ORDER BY id) || (SELECT last_event FROM listeners WHERE name = 'people') FROM people"
		require.NoError(t, db.QueryRowContext(t.Context(), query).Scan(&got))
		require.Equal(t, want+"2", got, row)
	}

	var held eventstore.Checkpoint
	require.NoError(t, held.UnmarshalText([]byte("after 5 held 17")))
	for _, at := range []eventstore.Checkpoint{held, eventstore.AfterPosition(eventstore.Position{Commit: 5, Prepare: 5})} {
		require.ErrorIs(t, lastEvents{db}.Save(t.Context(), "people", at), eventstore.ErrArgument)
	}
}

func TestTheListenerFromExtremeIgnoresADeletedStream(t *testing.T) {
	f := newFixture(t)
	f.exec(t, manual.Code(t, "how-to/migrate.md", "CREATE TABLE listeners")+"CREATE TABLE people (id text)")
	_, err := f.client.AppendOne(t.Context(), "person-ann", eventstore.NoStream, eventstore.JSONEvent("created", "ann"))
	require.NoError(t, err)
	_, err = f.client.Delete(t.Context(), "person-ann", eventstore.Any)
	require.NoError(t, err)
	_, err = f.client.AppendOne(t.Context(), "person-zoë", eventstore.NoStream, eventstore.JSONEvent("created", "zoë"))
	require.NoError(t, err)

	l, err := listener.NewTx(f.client, listener.Config{Name: "people", Stream: "$ce-person"}, lastEvents{f.db}, processPush)
	require.NoError(t, err)
	ctx, stop := context.WithTimeout(t.Context(), 30*time.Second)
	var replica sync.WaitGroup
	defer replica.Wait()
	defer stop()
	replica.Go(func() { assert.NoError(t, l.Run(ctx)) })
	require.NoError(t, l.WaitFor(ctx, "person-zoë", 0))

	var got string
	require.NoError(t, f.db.QueryRowContext(ctx, "SELECT string_agg(id, ',') FROM people").Scan(&got))
	require.Equal(t, "zoë", got)
}
