package sqltest

import (
	"database/sql"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed/sqlkeys"
)

// createAll calls each function that creates tables.
func createAll(t *testing.T, db *sql.DB, d sqlstore.Dialect) {
	t.Helper()
	_, err := sqlkeys.New(t.Context(), db, d, "Keys")
	require.NoError(t, err)
	require.NoError(t, sqlstore.CreateTable(t.Context(), db, d, "Checkpoints"))
	_, err = sqlstorage.New(t.Context(), db, d, "Log")
	require.NoError(t, err)
}

func TestTablesInALaterSchemaAreNotHidden(t *testing.T) {
	t.Parallel()
	d := postgres(t)
	first := d.open(t)
	createAll(t, first, d.dialect)
	_, err := first.ExecContext(t.Context(), `CREATE SCHEMA own`)
	require.NoError(t, err)
	d.source += " search_path=own,public"
	createAll(t, d.open(t), d.dialect)

	// A read that fails does not show that a table is missing.
	_, err = first.ExecContext(t.Context(), `ALTER TABLE "Log_events" RENAME data TO other; ALTER TABLE "Log_streams" RENAME last TO other`)
	require.NoError(t, err)
	createAll(t, d.open(t), d.dialect)

	var n int
	require.NoError(t, first.QueryRowContext(t.Context(), `SELECT count(*) FROM pg_tables WHERE schemaname = 'own'`).Scan(&n))
	require.Zero(t, n)
}

func TestTablesInAnAttachedDatabaseAreNotHidden(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "shared.db")
	createAll(t, database{sqlstore.SQLite, "sqlite", path}.open(t), sqlstore.SQLite)
	db := sqlite(t, usual...).open(t)
	db.SetMaxOpenConns(1) // ATTACH is for one connection
	_, err := db.ExecContext(t.Context(), `ATTACH ? AS shared`, path)
	require.NoError(t, err)
	createAll(t, db, sqlstore.SQLite)
	var n int
	require.NoError(t, db.QueryRowContext(t.Context(), `SELECT count(*) FROM main.sqlite_schema`).Scan(&n))
	require.Zero(t, n)
}
