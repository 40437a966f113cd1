package sqltest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// The role may not delete checkpoints, list or end sessions, or read statistics. The test has its own server, because PUBLIC
// loses permissions.
func TestSelectInsertAndUpdateAreEnough(t *testing.T) {
	t.Parallel()
	server := pg.Run(t)
	admin := database{sqlstore.Postgres, "pgx", server.Source("postgres")}.open(t)
	_, err := admin.ExecContext(t.Context(), `REVOKE EXECUTE ON FUNCTION pg_terminate_backend, pg_stat_get_bgwriter_stat_reset_time FROM PUBLIC;
		REVOKE SELECT ON pg_stat_activity, pg_stat_bgwriter, pg_locks FROM PUBLIC`)
	require.NoError(t, err)
	for name, test := range map[string]func(*fixture){
		"held keys": func(f *fixture) {
			cfg := f.holdOddEvents(breaksCheck)
			f.follow(f.open(""), cfg, apply)
			f.awaitRepair()
		},
		"without transactions": func(f *fixture) {
			f.write(3)
			f.followPlainly(f.open(""), strict())
			f.requireExact()
		},
		"partitions and a reset": func(f *fixture) {
			cfg := strict()
			cfg.Partitions = 2
			f.write(3)
			s := f.open("")
			l := f.follow(s, cfg, apply)
			f.await("the rows", f.hasAllRows)
			require.NoError(f.t, s.reset(f.t.Context(), l, func(ctx context.Context, tx txn) error { return tx.exec(ctx, `TRUNCATE effects`) }))
			f.await("the rows of the rebuild", f.hasAllRows)
		},
		"a long transaction beside a standby": func(f *fixture) {
			f.write(1)
			for range 2 {
				f.follow(f.open(""), shortLease(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
					return tx.write(ctx, `INSERT INTO effects (n) SELECT $1::bigint FROM pg_sleep($2)`, e.Event.Number, 2*leaseTTL.Seconds())
				})
			}
			f.requireExact()
		},
		"a silent connection": func(f *fixture) {
			f.proxy.arm(beforeStatement("insert into effects"), (*link).freeze)
			f.write(3)
			f.follow(f.open(""), shortLease(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
				return tx.exec(ctx, addEffect, e.Event.Number)
			})
			f.requireExact()
			require.True(f.t, f.proxy.hasFired())
		},
		"Remove": func(f *fixture) {
			store := f.open("").plain()
			require.NoError(f.t, store.Save(f.t.Context(), checkpoint, eventstore.At(7)))
			require.NoError(f.t, store.(listener.Remover).Remove(f.t.Context(), checkpoint))
			require.ErrorIs(f.t, errorOf(store.Load(f.t.Context(), checkpoint)), listener.ErrNoCheckpoint)
		},
	} {
		for _, kind := range bothStores {
			t.Run(name+"/"+string(kind), func(t *testing.T) {
				t.Parallel()
				f := fixtureOn(t, kind, server)
				f.exec(`REVOKE DELETE, TRUNCATE ON checkpoints FROM CURRENT_USER`)
				test(f)
				require.Zero(t, f.proxy.count("permission denied for table"))
			})
		}
	}
}

func TestRemoveDeletesTheRowsIfItMay(t *testing.T) {
	t.Parallel()
	each(t, "with an ID", everywhere, func(t *testing.T, f *fixture) {
		f.exec(`INSERT INTO checkpoints (name, checkpoint) VALUES ('a', 'start'), ('$id:a', 'x')`)
		require.NoError(t, f.open("").plain().(listener.Remover).Remove(t.Context(), "a"))
		require.Empty(t, f.numbers(f.db, `SELECT token FROM checkpoints`))
	})
}

func TestAPatchWithoutANameNeedsOnlySelect(t *testing.T) {
	t.Parallel()
	server := pg.Run(t)
	for _, kind := range bothStores {
		f := fixtureOn(t, kind, server)
		f.write(3)
		cfg := strict()
		cfg.Store = f.open("").plain()
		require.NoError(t, cfg.Store.Save(t.Context(), checkpoint, eventstore.After(2)))
		f.exec(`REVOKE INSERT, UPDATE, DELETE ON checkpoints FROM CURRENT_USER`)
		calls := 0
		count := func(context.Context, eventstore.ResolvedEvent) error {
			calls++
			return nil
		}
		l, err := listener.New(f.client, cfg, count)
		require.NoError(t, err)
		_, err = l.RunPatch(t.Context(), listener.PatchConfig{}, count)
		require.NoError(t, err)
		require.Equal(t, 3, calls)
	}
}
