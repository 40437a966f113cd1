//go:build !pgxnew2

package pgxstore_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// openOnNew2 opens a store that treats its pool like one of pgxpool.New2, which the pgx in go.mod does not have.
// The step newest of .ci/run uses the real one.
func openOnNew2(t *testing.T, source string, size int32) (*pgxstore.Store, *pgxpool.Pool) {
	t.Helper()
	config, err := pgxpool.ParseConfig(source)
	require.NoError(t, err)
	config.MaxConns, config.AfterConnect = size, prepareAdd
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	store, err := pgxstore.NewWithoutCopying(t.Context(), pool, "checkpoints")
	require.NoError(t, err)
	return store, pool
}
