package main

import (
	"database/sql"
	"os"
	"path/filepath"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestCheckpointsAndLeasesInSQLite(t *testing.T) {
	samples.Each(t, root, "sql", func(t *testing.T, folder string, all []samples.Checkpoint) {
		db, err := openMemory()
		require.NoError(t, err)
		openTable(t, db, sqlstore.SQLite, folder, all)
	})
}

func TestCheckpointsAndLeasesInPostgres(t *testing.T) {
	source := postgres.Run(t).URL("postgres")
	samples.Each(t, root, "sql", func(t *testing.T, folder string, all []samples.Checkpoint) {
		db, err := sql.Open("pgx", source)
		require.NoError(t, err)
		openTable(t, db, sqlstore.Postgres, folder, all)
	})
}

func TestACheckpointWithAnID(t *testing.T) {
	samples.Each(t, root, "sqlids", func(t *testing.T, folder string, all []samples.Checkpoint) {
		db, err := openMemory()
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close()) }()
		sample, err := os.ReadFile(filepath.Join(folder, dumpFile))
		require.NoError(t, err)
		_, err = db.ExecContext(t.Context(), string(sample))
		require.NoError(t, err)
		store, err := sqlstore.New(t.Context(), db, sqlstore.SQLite, table)
		require.NoError(t, err)
		samples.CheckID(t, store, all)
	})
}

// root is where the samples are.
const root = "../../../testdata/formats"

// openTable loads a sample into a database, compares what a store finds there and goes on with it. It closes the
// database.
func openTable(t *testing.T, db *sql.DB, d sqlstore.Dialect, folder string, all []samples.Checkpoint) {
	t.Helper()
	defer func() { require.NoError(t, db.Close()) }()
	sample, err := os.ReadFile(filepath.Join(folder, dumpFile))
	require.NoError(t, err)
	_, err = db.ExecContext(t.Context(), `DROP TABLE IF EXISTS "`+table+`"; `+string(sample))
	require.NoError(t, err)

	before := rowsOf(t, db)
	require.Len(t, before, len(all))
	require.NoError(t, sqlstore.CreateTable(t.Context(), db, d, table))
	store, err := sqlstore.New(t.Context(), db, d, table)
	require.NoError(t, err)
	require.Equal(t, before, rowsOf(t, db), "opening the table has changed it")

	samples.Check(t, store, all)
	samples.CheckLeases(t, store, all)
	samples.Move(t, store, all)
	samples.CheckMoved(t, store, all)
	checkTransaction(t, store, all[0].Name)
}

// rowsOf returns all columns of the rows.
func rowsOf(t *testing.T, db *sql.DB) (all [][5]sql.NullString) {
	t.Helper()
	rows, err := db.QueryContext(t.Context(), `SELECT name, checkpoint, owner, token, expires FROM "`+table+`" ORDER BY name`)
	require.NoError(t, err)
	defer func() { require.NoError(t, rows.Close()) }()
	for rows.Next() {
		var r [5]sql.NullString
		require.NoError(t, rows.Scan(&r[0], &r[1], &r[2], &r[3], &r[4]))
		all = append(all, r)
	}
	require.NoError(t, rows.Err())
	return all
}

// checkTransaction moves a checkpoint in a transaction, as listener.NewTx does.
func checkTransaction(t *testing.T, store *sqlstore.Store, name string) {
	t.Helper()
	before, err := store.Load(t.Context(), name)
	require.NoError(t, err)
	require.NoError(t, store.InTx(t.Context(), name, func(_ *sql.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		require.Equal(t, before, at)
		return eventstore.After(2000), nil
	}))
	after, err := store.Load(t.Context(), name)
	require.NoError(t, err)
	require.Equal(t, eventstore.After(2000), after)
}
