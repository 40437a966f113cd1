package sqltest

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	"github.com/goeventstore/eventstore/internal/testkit/freeport"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed/sqlkeys"
)

func TestAStoppedDatabaseIsNoMatterOfTheDialect(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	url := fmt.Sprintf("postgres://shop@%s/shop?sslmode=disable", freeport.Address(t))
	db, err := sql.Open("pgx", url)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	pool, err := pgxpool.New(ctx, url)
	require.NoError(t, err)
	defer pool.Close()

	errorOf := func(_ any, err error) error { return err }
	for _, err := range []error{
		pgxstore.CreateTable(ctx, pool, "checkpoints"),
		errorOf(pgxstore.New(ctx, pool, "checkpoints")),
		sqlstore.CreateTable(ctx, db, sqlstore.Postgres, "checkpoints"),
		errorOf(sqlstore.New(ctx, db, sqlstore.Postgres, "checkpoints")),
		errorOf(sqlstorage.New(ctx, db, sqlstore.Postgres, "bank")),
		errorOf(sqlkeys.New(ctx, db, sqlstore.Postgres, "keys")),
	} {
		require.ErrorContains(t, err, "no connection to the database")
		require.NotContains(t, err.Error(), "dialect")
	}
}
