package sqltest

import (
	"testing"

	"github.com/stretchr/testify/require"

	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

func TestKeysAndErasuresSurviveACrashWithoutSynchronousCommits(t *testing.T) {
	t.Parallel()
	pg.Need(t)
	server, err := pg.Start("synchronous_commit=off", "wal_writer_delay=10s") // the delay only widens the moment
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, server.Stop()) })
	db := database{sqlstore.Postgres, "pgx", server.Source("postgres")}.open(t)
	crash := func() {
		db.SetMaxIdleConns(0) // closes the connections
		require.NoError(t, server.Restart(true))
		db.SetMaxIdleConns(1)
	}

	_, before := keysOfPeople(t, db, sqlstore.Postgres)
	var setting string
	require.NoError(t, db.QueryRowContext(t.Context(), `SHOW synchronous_commit`).Scan(&setting))
	require.Equal(t, "off", setting, "for the other users of the pool")
	crash()
	store, after := keysOfPeople(t, db, sqlstore.Postgres)
	require.Equal(t, before, after)

	require.NoError(t, store.Erase(t.Context(), "7"))
	crash()
	_, found, err := store.Find(t.Context(), "7")
	require.NoError(t, err)
	require.False(t, found)
}

func TestEraseFailsIfItSeesTheKeySurvive(t *testing.T) {
	t.Parallel()
	d := database{sqlstore.Postgres, "pgx", pg.Run(t).Source("postgres")} // roles belong to a whole server
	owner := d.open(t)
	keysOfPeople(t, owner, sqlstore.Postgres)
	mustExec(t, owner, `CREATE ROLE shop LOGIN; GRANT SELECT, DELETE ON person_keys TO shop;
		ALTER TABLE person_keys ENABLE ROW LEVEL SECURITY; CREATE POLICY reads ON person_keys FOR SELECT TO shop USING (true)`)
	d.source += " user=shop"
	store, _ := keysOfPeople(t, d.open(t), sqlstore.Postgres)
	require.ErrorContains(t, store.Erase(t.Context(), "7"), "policy for DELETE")
	require.NoError(t, store.Erase(t.Context(), "nobody"))

	mustExec(t, owner, `CREATE POLICY erases ON person_keys FOR DELETE TO shop USING (true);
		REVOKE SELECT ON person_keys FROM shop; GRANT SELECT (person) ON person_keys TO shop`)
	for range 2 {
		require.NoError(t, store.Erase(t.Context(), "7"), "without the permission to read keys")
	}
	var left int
	require.NoError(t, owner.QueryRowContext(t.Context(), `SELECT count(*) FROM person_keys WHERE person = '7'`).Scan(&left))
	require.Zero(t, left)
}

func TestEraseFailsIfAnUnreadableKeySurvives(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]string{
		"a key of the wrong length": `UPDATE person_keys SET secret = x'01'`,
		"a query that fails":        `ALTER TABLE person_keys RENAME secret TO hidden`,
	} {
		t.Run(name, func(t *testing.T) {
			db := sqlite(t).open(t)
			store, _ := keysOfPeople(t, db, sqlstore.SQLite)
			mustExec(t, db, damage)
			mustExec(t, db, `CREATE TRIGGER keeps BEFORE DELETE ON person_keys BEGIN SELECT RAISE(IGNORE); END`)
			require.ErrorContains(t, store.Erase(t.Context(), "7"), "has not deleted the key")
			require.NoError(t, store.Erase(t.Context(), "nobody"))

			mustExec(t, db, `DROP TRIGGER keeps`)
			for range 2 {
				require.NoError(t, store.Erase(t.Context(), "7"))
			}
		})
	}
}
