package pgxstore_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/internal/direct"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// inBuildWith opens a model with that DDL, and returns a function that runs a transaction in its build.
func inBuildWith(t *testing.T, client *eventstore.Client, pool *pgxpool.Pool, ddl string) func(func(*pgxstore.Tx) error) error {
	t.Helper()
	type priced struct{}
	model := pgxstore.NewModel("prices", 1, ddl).From(typed.NewRegistry[priced](typed.JSON[priced]("priced")), "lot").
		On(func(context.Context, *pgxstore.Tx, typed.Event[priced]) error { return nil })
	build, err := model.Open(t.Context(), client, pool, listener.Config{})
	require.NoError(t, err)

	cfg, handler := direct.Open(build.Listener)
	return func(do func(*pgxstore.Tx) error) error {
		return handler.InTx(t.Context(), cfg.Name, func(tx any, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			return at, do(tx.(*pgxstore.Tx))
		})
	}
}

// With the cached types of the first build, the second would get a rounded number, or the bits of an integer.
func TestBuildsThatShareAConnectionKeepTheirColumnTypes(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	ctx := t.Context()
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)

	for _, mode := range []string{"cache_statement", "cache_describe"} {
		pool := openPool(t, d.source+" pool_max_conns=1 default_query_exec_mode="+mode)
		builds := map[float64]func(func(*pgxstore.Tx) error) error{
			2:   inBuildWith(t, client, pool, "CREATE TABLE prices (v bigint)"),
			2.5: inBuildWith(t, client, pool, "CREATE TABLE prices (v float8)"),
		}

		for path, insert := range textPaths {
			for range 2 {
				for price, inTx := range builds {
					var stored float64
					calls := 0
					err := inTx(func(tx *pgxstore.Tx) error {
						calls++
						if err := insert(ctx, tx, "prices", price); err != nil {
							return err
						}
						return tx.QueryRow(ctx, "DELETE FROM prices RETURNING v").Scan(&stored)
					})
					require.NoError(t, err, "%s in mode %s", path, mode)
					require.InDelta(t, price, stored, 0, "%s in mode %s", path, mode)
					require.Equal(t, 1, calls, "%s in mode %s", path, mode)
				}
			}
		}
	}
}

func TestAModelCanCopyIntoATemporaryTable(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	ctx := t.Context()
	inTx := inBuildWith(t, eventstoretest.Run(t, eventstoretest.Dev()).Client(t), d.pool, "CREATE TABLE titles (v text)")

	var stored string
	require.NoError(t, inTx(func(tx *pgxstore.Tx) error {
		tx.Queue("CREATE TEMPORARY TABLE staged (v text) ON COMMIT DROP")
		if err := textPaths["CopyFrom"](ctx, tx, "staged", refusedText); err != nil {
			return err
		}
		return tx.QueryRow(ctx, "INSERT INTO titles SELECT v FROM staged RETURNING v").Scan(&stored)
	}))
	require.Equal(t, repairedText, stored)
}
