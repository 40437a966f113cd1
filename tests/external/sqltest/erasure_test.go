package sqltest

import (
	"bytes"
	"database/sql"
	"os"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed"
	"github.com/goeventstore/eventstore/typed/sqlkeys"
)

// keysOfPeople returns the store, and the keys of the people 0 to 59. Keys that do not exist are created.
func keysOfPeople(t *testing.T, db *sql.DB, dialect sqlstore.Dialect) (typed.Keys, []typed.Key) {
	t.Helper()
	store, err := sqlkeys.New(t.Context(), db, dialect, "person_keys")
	require.NoError(t, err)
	keys := make([]typed.Key, 60)
	for person := range keys {
		keys[person], err = store.Key(t.Context(), strconv.Itoa(person))
		require.NoError(t, err)
	}
	return store, keys
}

func isInStatistics(t *testing.T, db *sql.DB, key typed.Key) (isFound bool) {
	t.Helper()
	const query = `SELECT EXISTS (SELECT FROM pg_stats s WHERE tablename = 'person_keys' AND strpos(s::text, encode($1, 'hex')) > 0)`
	require.NoError(t, db.QueryRowContext(t.Context(), query, key[:]).Scan(&isFound))
	return isFound
}

func TestAnErasedKeyIsNotInTheStatisticsOfPostgres(t *testing.T) {
	t.Parallel()
	db := postgres(t).open(t)
	store, keys := keysOfPeople(t, db, sqlstore.Postgres)
	mustExec(t, db, `ANALYZE person_keys`)
	require.NoError(t, store.Erase(t.Context(), "7"))
	require.False(t, isInStatistics(t, db, keys[7]))
}

func TestTheStatementForAnOldTableRemovesItsKeysFromTheStatistics(t *testing.T) {
	t.Parallel()
	const statement = `ALTER TABLE person_keys ALTER secret TYPE bytea, ALTER secret SET STATISTICS 0;`
	requireDocumented(t, statement, "typed/sqlkeys/sqlkeys.go")
	db := postgres(t).open(t)
	mustExec(t, db, `CREATE TABLE "person_keys" (person TEXT NOT NULL PRIMARY KEY, secret BYTEA NOT NULL)`) // as 08dd3ff to 59d9baf9 do
	store, before := keysOfPeople(t, db, sqlstore.Postgres)
	mustExec(t, db, `ANALYZE person_keys`)
	require.NoError(t, store.Erase(t.Context(), "0"))
	require.True(t, isInStatistics(t, db, before[0]))

	mustExec(t, db, statement)
	require.False(t, isInStatistics(t, db, before[0]))
	mustExec(t, db, `ANALYZE person_keys`)
	require.False(t, isInStatistics(t, db, before[1]))
	_, after := keysOfPeople(t, db, sqlstore.Postgres)
	require.NotEqual(t, before[0], after[0])
	require.Equal(t, before[1:], after[1:])
}

func TestAnErasedKeyCanBeRemovedFromTheFilesOfSQLite(t *testing.T) {
	t.Parallel()
	for setting, statements := range map[string]string{
		"secure_delete(on)":  `PRAGMA wal_checkpoint(TRUNCATE)`,
		"secure_delete(off)": `VACUUM; PRAGMA wal_checkpoint(TRUNCATE)`,
	} {
		db := sqlite(t, append([]string{setting}, usual...)...).open(t)
		store, keys := keysOfPeople(t, db, sqlstore.SQLite)
		var path string
		require.NoError(t, db.QueryRowContext(t.Context(), `SELECT file FROM pragma_database_list`).Scan(&path))
		isOnDisk := func() bool {
			file, err := os.ReadFile(path)
			require.NoError(t, err)
			log, err := os.ReadFile(path + "-wal")
			require.NoError(t, err)
			return bytes.Contains(append(file, log...), keys[7][:])
		}
		require.NoError(t, store.Erase(t.Context(), "7"))
		require.True(t, isOnDisk(), setting)
		mustExec(t, db, statements)
		require.False(t, isOnDisk(), setting)
	}
}
