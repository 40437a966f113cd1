package sqltest

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	"github.com/goeventstore/eventstore/internal/testkit/freeport"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed/sqlkeys"
)

// firstCalls has the functions with which a service first uses its database.
var firstCalls = []func(context.Context, *sql.DB, *pgxpool.Pool) error{
	func(ctx context.Context, _ *sql.DB, pool *pgxpool.Pool) error {
		return pgxstore.CreateTable(ctx, pool, "checkpoints")
	},
	func(ctx context.Context, _ *sql.DB, pool *pgxpool.Pool) error {
		_, err := pgxstore.New(ctx, pool, "checkpoints")
		return err
	},
	func(ctx context.Context, db *sql.DB, _ *pgxpool.Pool) error {
		return sqlstore.CreateTable(ctx, db, sqlstore.Postgres, "checkpoints")
	},
	func(ctx context.Context, db *sql.DB, _ *pgxpool.Pool) error {
		_, err := sqlstore.New(ctx, db, sqlstore.Postgres, "checkpoints")
		return err
	},
	func(ctx context.Context, db *sql.DB, _ *pgxpool.Pool) error {
		_, err := sqlstorage.New(ctx, db, sqlstore.Postgres, "bank")
		return err
	},
	func(ctx context.Context, db *sql.DB, _ *pgxpool.Pool) error {
		_, err := sqlkeys.New(ctx, db, sqlstore.Postgres, "keys")
		return err
	},
}

func openBothPools(t *testing.T, url string) (*sql.DB, *pgxpool.Pool) {
	t.Helper()
	db, err := sql.Open("pgx", url)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() }) // fails for a connection that is lost
	pool, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return db, pool
}

func TestAStoppedDatabaseIsNoMatterOfTheDialect(t *testing.T) {
	t.Parallel()
	db, pool := openBothPools(t, fmt.Sprintf("postgres://shop@%s/shop?sslmode=disable", freeport.Address(t)))
	for _, call := range firstCalls {
		err := call(t.Context(), db, pool)
		require.ErrorContains(t, err, "no connection to the database")
		require.NotContains(t, err.Error(), "dialect")
	}
}

func TestALostConnectionIsNoMatterOfTheDialect(t *testing.T) {
	t.Parallel()
	pg.Need(t)
	server, err := pg.Start()
	require.NoError(t, err)
	stop := sync.OnceValue(server.Stop)
	t.Cleanup(func() { _ = stop() })
	var calls []func() error
	for _, call := range firstCalls {
		db, pool := openBothPools(t, server.URL("postgres"))
		for range 2 { // database/sql checks a connection when it reuses it for the first time
			require.NoError(t, db.PingContext(t.Context()))
			require.NoError(t, pool.Ping(t.Context()))
		}
		calls = append(calls, func() error { return call(t.Context(), db, pool) })
	}

	require.NoError(t, stop())
	for _, call := range calls {
		err := call()
		require.Error(t, err)
		require.NotContains(t, err.Error(), "dialect")
	}
}
