package sqltest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// Up to PostgreSQL 14, reading a statistic can take 10 s. Here it fails instead, so the test has its own server.
func TestAListenerWithTransactionsReadsNoStatistics(t *testing.T) {
	t.Parallel()
	const failure = "the statistics were read"
	server := pg.Run(t)
	admin := database{sqlstore.Postgres, "pgx", server.Source("postgres")}.open(t)
	_, err := admin.ExecContext(t.Context(), `ALTER FUNCTION pg_stat_get_bgwriter_stat_reset_time RENAME TO replaced;
		CREATE FUNCTION pg_catalog.pg_stat_get_bgwriter_stat_reset_time() RETURNS timestamptz LANGUAGE plpgsql
		AS $$ BEGIN RAISE '`+failure+`'; END $$`)
	require.NoError(t, err)
	for _, kind := range bothStores {
		for _, partitions := range []int{0, 2} {
			t.Run(fmt.Sprint(kind, "/", partitions, " partitions"), func(t *testing.T) {
				t.Parallel()
				f := fixtureOn(t, kind, server)
				cfg := strict()
				cfg.Partitions = partitions
				f.write(3)
				s := f.open("")
				l := f.follow(s, cfg, apply)
				f.await("the rows", f.hasAllRows)
				require.NoError(t, s.reset(t.Context(), l, func(ctx context.Context, tx txn) error { return tx.exec(ctx, `TRUNCATE effects`) }))
				f.await("the rows of the rebuild", f.hasAllRows)
				f.stopLast()
				require.Zero(t, f.proxy.count(failure))

				_, err := s.plain().(listener.Leaser).Acquire(t.Context(), "other", "me", time.Minute)
				require.ErrorContains(t, err, failure, "any other lease must be able to notice a crash")
			})
		}
	}
}
