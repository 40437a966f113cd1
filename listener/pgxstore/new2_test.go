package pgxstore_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// openOnNew2 opens a store on a pool of pgxpool.New2.
func openOnNew2(t *testing.T, source string, size int32) (*pgxstore.Store, *pgxpool.Pool) {
	t.Helper()
	pool, err := pgxpool.New2(t.Context(), source, pgxpool.Options{MaxConns: size, AfterConnect: prepareAdd})
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return openStore(t, pool), pool
}
