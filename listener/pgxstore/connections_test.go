package pgxstore_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

const (
	addAmount    = `INSERT INTO amounts VALUES ($1)`
	widenAmounts = `ALTER TABLE amounts ALTER n TYPE BIGINT`
)

func prepareAdd(ctx context.Context, conn *pgx.Conn) error {
	return errorOf(conn.Prepare(ctx, "add", addEffect))
}

// onNew2 returns a database whose store has a full pool of New2. The application has run a statement on each connection.
func onNew2(t *testing.T, size int32, statement string, args ...any) (*database, *pgxpool.Pool) {
	t.Helper()
	d := newDatabase(t)
	d.exec(`CREATE TABLE amounts (n SMALLINT)`)
	store, pool := openOnNew2(t, d.source, size)
	d.store = store
	for range size {
		conn, err := pool.Acquire(t.Context())
		require.NoError(t, err)
		defer conn.Release()
		require.NoError(t, errorOf(conn.Exec(t.Context(), statement, args...)))
	}
	return d, pool
}

// addLargeAmount needs widenAmounts, and the statement that the pool's hook prepares.
func (d *database) addLargeAmount() error {
	ctx := d.t.Context()
	return d.store.InTx(ctx, checkpoint, func(tx *pgxstore.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		_, err := tx.Exec(ctx, "add", 1)
		if err != nil {
			return at, err
		}
		return at, errorOf(tx.Exec(ctx, addAmount, 100_000))
	})
}

func TestAPoolOfNew2SurvivesABadValueAndAMigration(t *testing.T) {
	t.Parallel()
	for _, size := range []int32{1, 4} {
		t.Run(fmt.Sprint(size, " connections"), func(t *testing.T) {
			t.Parallel()
			d, pool := onNew2(t, size, addAmount, 1)
			require.ErrorContains(t, d.addLargeAmount(), "encode")
			require.Equal(t, size-1, pool.Stat().IdleConns(), "only the connection that has failed is closed")
			require.NoError(t, errorOf(pool.Exec(t.Context(), addAmount, 1)))

			d.exec(widenAmounts)
			require.NoError(t, d.addLargeAmount())
			require.Equal(t, []int64{1}, d.effects())
			require.Zero(t, pool.Stat().AcquiredConns())
		})
	}
}

// The application's queries take the place of the connection that has failed, so the store is offered outdated ones.
func TestABusyPoolOfNew2SurvivesAMigration(t *testing.T) {
	t.Parallel()
	d, pool := onNew2(t, 4, addAmount, 1)
	var isDone atomic.Bool
	var application sync.WaitGroup
	defer application.Wait()
	defer isDone.Store(true)
	for range 8 {
		application.Go(func() {
			for !isDone.Load() {
				assert.NoError(t, errorOf(pool.Exec(t.Context(), `SELECT pg_sleep(0.002)`)))
			}
		})
	}
	d.exec(widenAmounts)
	require.NoError(t, d.addLargeAmount())
	require.Equal(t, []int64{1}, d.effects())
}

func TestAPoolOfNew2LeavesAServerThatCannotWrite(t *testing.T) {
	t.Parallel()
	for _, size := range []int32{1, 4} {
		d, pool := onNew2(t, size, `SET default_transaction_read_only = on`)
		require.NoError(t, d.store.Save(t.Context(), checkpoint, eventstore.Start))
		require.NoError(t, errorOf(pool.Exec(t.Context(), "add", 1)), "the application can write again too")
	}
}

func TestThePoolsHookSeesTheConnectionsThatTheStoreCloses(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	config, err := pgxpool.ParseConfig(d.source)
	require.NoError(t, err)
	var closed atomic.Int32
	config.BeforeClose = func(*pgx.Conn) { closed.Add(1) }
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	defer pool.Close()
	d.store = openStore(t, pool)
	require.ErrorContains(t, d.inTx(func(tx *pgxstore.Tx) { tx.Queue(addEffect, struct{}{}) }), "encode")
	require.EqualValues(t, 2, closed.Load(), "the pool's connection and the private one")
}
