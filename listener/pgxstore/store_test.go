package pgxstore_test

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/storetest"
)

func TestTheStoreFollowsTheRulesOfStores(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.exec(`CREATE TABLE pairs (k TEXT PRIMARY KEY, v TEXT NOT NULL)`)
	open := func(t *testing.T) listener.TxStore[*pgxstore.Tx] { return openStore(t, openPool(t, d.source)) }
	storetest.RunTx(t, open, storetest.Effects[*pgxstore.Tx]{
		Put: func(_ context.Context, tx *pgxstore.Tx, key, value string) error {
			tx.Queue(`INSERT INTO pairs VALUES ($1, $2) ON CONFLICT (k) DO UPDATE SET v = excluded.v`, key, value)
			return nil
		},
		Get: func(ctx context.Context, tx *pgxstore.Tx, key string) (value string, err error) {
			err = tx.QueryRow(ctx, `SELECT coalesce((SELECT v FROM pairs WHERE k = $1), '')`, key).Scan(&value)
			return value, err
		},
	})
}

func TestNewChecksItsArguments(t *testing.T) {
	t.Parallel()
	pool := newDatabase(t).pool
	require.ErrorContains(t, errorOf(pgxstore.New(t.Context(), pool, "missing")), "create it with CreateTable")
	require.ErrorContains(t, errorOf(pgxstore.New(t.Context(), pool, "effects")), "wrong columns")
	require.ErrorIs(t, errorOf(pgxstore.New(t.Context(), pool, `a"b`)), eventstore.ErrArgument)
	require.ErrorIs(t, errorOf(pgxstore.New(t.Context(), nil, "a")), eventstore.ErrArgument)
	require.ErrorIs(t, pgxstore.CreateTable(t.Context(), nil, "a"), eventstore.ErrArgument)
}

// The connection of a finished transaction may already belong to another one.
func TestAFinishedTransactionRefusesStatements(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	var kept *pgxstore.Tx
	require.NoError(t, d.inTx(func(tx *pgxstore.Tx) { kept = tx }))
	kept.Queue(addEffect, 1)
	require.ErrorIs(t, errorOf(kept.Exec(t.Context(), addEffect, 2)), pgx.ErrTxClosed)
	require.ErrorIs(t, kept.QueryRow(t.Context(), addEffect, 3).Scan(), pgx.ErrTxClosed)
	require.Empty(t, d.effects())
}

// When a read fails, pgx closes the connection in a goroutine that still uses it. The race detector notices if the store
// touches it afterwards.
func TestTheStoreLeavesAClosedConnectionAlone(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	for range 3 {
		ctx, cancel := context.WithCancel(t.Context())
		err := d.store.InTx(ctx, checkpoint, func(tx *pgxstore.Tx, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			tx.Queue(`SELECT pg_sleep(0.1)`)
			time.AfterFunc(20*time.Millisecond, cancel)
			tx.Queue(addEffect+` -- `+rand.Text(), 1) // waits for the types
			<-ctx.Done()
			time.Sleep(100 * time.Millisecond) // so that the goroutine comes first
			return eventstore.After(0), nil
		})
		require.ErrorIs(t, err, context.Canceled)
	}
	require.Empty(t, d.effects())
}

// RunAll finds listeners that share a checkpoint by the places of their stores.
func TestStoresOfOneTableHaveOnePlace(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	place := checkpoints.PlaceOf(openStore(t, d.pool))
	isSame := func(other *pgxstore.Store) bool { return checkpoints.PlaceOf(other) == place }
	require.True(t, isSame(openStore(t, d.pool)))
	require.False(t, isSame(newDatabase(t).store), "another schema")

	require.NoError(t, pgxstore.CreateTable(t.Context(), d.pool, "south"))
	south, err := pgxstore.New(t.Context(), d.pool, "south")
	require.NoError(t, err)
	require.False(t, isSame(south), "another table")
}
