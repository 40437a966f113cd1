package sqltest

import (
	"context"
	"database/sql"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/typed/sqlkeys"
)

func mustExec(t *testing.T, db *sql.DB, statement string) {
	t.Helper()
	_, err := db.ExecContext(t.Context(), statement)
	require.NoError(t, err)
}

// requireDocumented requires a text in files that are named from the root of the repository.
func requireDocumented(t *testing.T, text string, files ...string) {
	t.Helper()
	for _, file := range files {
		content, err := os.ReadFile("../../../" + file)
		require.NoError(t, err)
		require.Contains(t, string(content), text, file)
	}
}

// A driver ignores a setting in another driver's spelling.
func TestSQLiteHasTheDocumentedSettings(t *testing.T) {
	requireDocumented(t, "?"+spell(ofManual)+"\n", "listener/sqlstore/store.go")
	if !isMattn() {
		requireDocumented(t, "?"+spell(ofManual)+"`", "docs/how-to/own-tables.md")
	}
	db := sqlite(t, usual...).open(t)
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback()) }()
	var got string
	require.NoError(t, tx.QueryRowContext(t.Context(), `SELECT journal_mode || ' ' || timeout FROM pragma_journal_mode, pragma_busy_timeout`).Scan(&got))
	require.Equal(t, "wal 10000", got)
	_, err = db.ExecContext(t.Context(), `PRAGMA busy_timeout = 0; CREATE TABLE notes (text)`)
	require.ErrorContains(t, err, "database is locked")
}

// A handler decrypts an event, loads an aggregate or asks for another checkpoint, while its own transaction has the write lock.
func TestAReadOfSQLiteTakesNoWriteLock(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	d := sqlite(t, usual...)
	store, storage := d.store(t), d.events(t)
	keys, err := sqlkeys.New(ctx, d.open(t), d.dialect, "person_keys")
	require.NoError(t, err)
	_, err = keys.Key(ctx, "7")
	require.NoError(t, err)

	require.NoError(t, store.InTx(ctx, "a", func(*sql.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		_, err := keys.Key(ctx, "7")
		require.NoError(t, err)
		_, err = storage.ReadPage(ctx, "account-7", 0, 1)
		require.NoError(t, err)
		for _, err := range storage.Streams(ctx, "") {
			require.NoError(t, err)
		}
		_, err = store.Load(ctx, "b")
		require.ErrorIs(t, err, listener.ErrNoCheckpoint)
		return eventstore.After(0), nil
	}))
}

func TestACanceledCallLeavesNoSQLiteTransactionOpen(t *testing.T) {
	t.Parallel()
	d := sqlite(t, usual...)
	db := d.open(t)
	db.SetMaxOpenConns(1)
	store := d.storeOn(t, db)
	for range testenv.ByLane(200, 3000) {
		ctx, cancel := context.WithTimeout(t.Context(), rand.N(300*time.Microsecond))
		_ = store.Save(ctx, "a", eventstore.After(0))
		cancel()
		mustExec(t, db, `BEGIN; ROLLBACK`)
	}
}

func execInTx(ctx context.Context, store *sqlstore.Store, statement string) error {
	return store.InTx(ctx, "a", func(tx *sql.Tx, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		_, err := tx.ExecContext(ctx, statement)
		return eventstore.After(0), err
	})
}

func TestOnlyAnotherConnectionsLockOfATableIsAnOutage(t *testing.T) {
	t.Parallel()
	d := sqlite(t, usual...)
	d.source += "&cache=shared"
	db := d.open(t)
	store := d.storeOn(t, db)
	err := execInTx(t.Context(), store, `PRAGMA wal_checkpoint(TRUNCATE)`)
	require.ErrorContains(t, err, "table is locked")
	require.NotErrorIs(t, err, listener.ErrStoreUnavailable, "the handler is in its own way")

	mustExec(t, db, `CREATE TABLE orders (number); INSERT INTO orders VALUES (1), (2)`)
	query, err := db.QueryContext(t.Context(), `SELECT number FROM orders`)
	require.NoError(t, err)
	endQuery := func() { assert.NoError(t, query.Close()) }
	defer endQuery()
	require.True(t, query.Next())
	want := listener.ErrStoreUnavailable
	if !isMattn() { // the other drivers wait for the lock themselves
		want = nil
		time.AfterFunc(100*time.Millisecond, endQuery)
	}
	require.ErrorIs(t, execInTx(t.Context(), store, `INSERT INTO orders VALUES (3)`), want)
}
