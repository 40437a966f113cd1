package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/listener/storetest"
)

// effects returns functions that read and write values in a table.
func effects(t *testing.T, d database, db *sql.DB) storetest.Effects[*sql.Tx] {
	t.Helper()
	_, err := db.ExecContext(t.Context(), `CREATE TABLE effects (k TEXT PRIMARY KEY, v TEXT NOT NULL)`)
	require.NoError(t, err)
	put, get := `INSERT INTO effects VALUES (?, ?) ON CONFLICT (k) DO UPDATE SET v = excluded.v`, `SELECT v FROM effects WHERE k = ?`
	if d.dialect == sqlstore.Postgres {
		put, get = `INSERT INTO effects VALUES ($1, $2) ON CONFLICT (k) DO UPDATE SET v = excluded.v`, `SELECT v FROM effects WHERE k = $1`
	}
	return storetest.Effects[*sql.Tx]{
		Put: func(ctx context.Context, tx *sql.Tx, key, value string) error {
			_, err := tx.ExecContext(ctx, put, key, value)
			return err
		},
		Get: func(ctx context.Context, tx *sql.Tx, key string) (value string, err error) {
			err = tx.QueryRowContext(ctx, get, key).Scan(&value)
			if errors.Is(err, sql.ErrNoRows) {
				return "", nil
			}
			return value, err
		},
	}
}

func runStoreSuite(t *testing.T, d database) {
	t.Helper()
	storetest.RunTx(t, func(t *testing.T) listener.TxStore[*sql.Tx] { return d.store(t) }, effects(t, d, d.open(t)))
}

// RunAll finds listeners that share a checkpoint by the places of their stores.
func TestStoresOfOneTableHaveOnePlace(t *testing.T) {
	t.Parallel()
	d := sqlite(t, usual...)
	db := d.open(t)
	place := checkpoints.PlaceOf(d.storeOn(t, db))
	isSame := func(other *sqlstore.Store) bool { return checkpoints.PlaceOf(other) == place }
	require.True(t, isSame(d.storeOn(t, db)))
	require.False(t, isSame(sqlite(t, usual...).store(t)), "another database")

	require.NoError(t, sqlstore.CreateTable(t.Context(), db, d.dialect, "south"))
	south, err := sqlstore.New(t.Context(), db, d.dialect, "south")
	require.NoError(t, err)
	require.False(t, isSame(south), "another table")
}

func TestStoresSQLite(t *testing.T) {
	t.Parallel()
	for name, pragmas := range map[string][]string{
		"as recommended":          usual,
		"without busy_timeout":    {"busy_timeout(0)", "journal_mode(wal)", "synchronous(off)"},
		"with a rollback journal": {"busy_timeout(5000)", "journal_mode(delete)", "synchronous(off)"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runStoreSuite(t, sqlite(t, pragmas...))
		})
	}
	t.Run("one connection, in memory", func(t *testing.T) {
		t.Parallel()
		db := database{sqlstore.SQLite, "sqlite", ":memory:"}.open(t)
		db.SetMaxOpenConns(1)
		require.NoError(t, sqlstore.CreateTable(t.Context(), db, sqlstore.SQLite, "checkpoints"))
		s, err := sqlstore.New(t.Context(), db, sqlstore.SQLite, "checkpoints")
		require.NoError(t, err)
		storetest.RunTx(t, func(*testing.T) listener.TxStore[*sql.Tx] { return s }, effects(t, database{dialect: sqlstore.SQLite}, db))
	})
}

func TestStoresPostgres(t *testing.T) {
	t.Parallel()
	runStoreSuite(t, postgres(t))
}

// With a stricter default isolation level of the database, a transaction that has waited for the row must still
// succeed.
func TestStoresPostgresSerializable(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel()
	d := postgres(t)
	d.source += " default_transaction_isolation=serializable"
	runStoreSuite(t, d)
}

func TestTables(t *testing.T) {
	t.Run("sqlite", func(t *testing.T) { tables(t, sqlite(t, usual...)) })
}

func TestTablesPostgres(t *testing.T) {
	d := postgres(t)
	tables(t, d)
	db := d.open(t)
	_, err := db.ExecContext(t.Context(), `CREATE SCHEMA "Read"`)
	require.NoError(t, err)
	require.NoError(t, sqlstore.CreateTable(t.Context(), db, d.dialect, "Read.Checkpoints"))
	s, err := sqlstore.New(t.Context(), db, d.dialect, "Read.Checkpoints")
	require.NoError(t, err)
	require.NoError(t, s.Save(t.Context(), "a", eventstore.After(1)))
	var n int
	require.NoError(t, db.QueryRowContext(t.Context(), `SELECT count(*) FROM "Read"."Checkpoints"`).Scan(&n))
	require.Equal(t, 1, n)
}

func tables(t *testing.T, d database) {
	t.Helper()
	db := d.open(t)
	_, err := sqlstore.New(t.Context(), db, d.dialect, "checkpoints")
	require.ErrorContains(t, err, "table checkpoints does not exist or has the wrong columns; create it with CreateTable")
	_, err = db.ExecContext(t.Context(), `CREATE TABLE other (name TEXT, checkpoint TEXT)`)
	require.NoError(t, err)
	_, err = sqlstore.New(t.Context(), db, d.dialect, "other")
	require.ErrorContains(t, err, "table other does not exist or has the wrong columns")

	var all sync.WaitGroup
	for range 8 {
		mine := d.open(t)
		all.Go(func() {
			if err := sqlstore.CreateTable(t.Context(), mine, d.dialect, "checkpoints"); err != nil {
				t.Errorf("concurrent calls: %v", err)
			}
		})
	}
	all.Wait()
	s, err := sqlstore.New(t.Context(), db, d.dialect, "checkpoints")
	require.NoError(t, err)
	require.NoError(t, s.Save(t.Context(), "a", eventstore.After(1)))
	require.NoError(t, sqlstore.CreateTable(t.Context(), db, d.dialect, "checkpoints"), "an existing table is not changed")
	at, err := s.Load(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, eventstore.After(1), at)

	_, err = db.ExecContext(t.Context(), `UPDATE checkpoints SET checkpoint = 'nowhere'`)
	require.NoError(t, err)
	says := `checkpoint "a" in table checkpoints is not valid; set it to NULL to start over`
	_, err = s.Load(t.Context(), "a")
	require.ErrorContains(t, err, says)
	err = s.InTx(t.Context(), "a", func(*sql.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		t.Error("called without a checkpoint")
		return eventstore.After(1), nil
	})
	require.ErrorContains(t, err, says)
	_, err = db.ExecContext(t.Context(), `UPDATE checkpoints SET checkpoint = NULL`)
	require.NoError(t, err)
	_, err = s.Load(t.Context(), "a")
	require.ErrorIs(t, err, listener.ErrNoCheckpoint)
}

// The row of a listener is deleted, and another instance acquires the lease. The old owner still cannot save.
func TestTokensGrowAfterTheRowIsDeleted(t *testing.T) {
	d := sqlite(t, usual...)
	s := d.store(t)
	old, err := s.Acquire(t.Context(), "a", "old", time.Hour)
	require.NoError(t, err)
	_, err = d.open(t).ExecContext(t.Context(), `DELETE FROM checkpoints`)
	require.NoError(t, err)
	require.ErrorIs(t, old.Renew(t.Context()), listener.ErrFenced)
	_, err = s.Acquire(t.Context(), "a", "new", time.Hour)
	require.NoError(t, err)
	require.ErrorIs(t, old.Save(t.Context(), "a", eventstore.After(1)), listener.ErrFenced)
}

// A machine fails during a transaction. PostgreSQL has its locks and does not notice that it is gone.
func TestLockOfAFailedMachineIsReleased(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel()
	d := postgres(t)
	const ttl = 5 * time.Second // PostgreSQL also ends the transaction if a busy machine pauses for this time
	l, err := d.store(t).Acquire(t.Context(), "a", "vanished", ttl)
	require.NoError(t, err)
	tx, ok := l.(listener.TxStore[*sql.Tx])
	require.True(t, ok)
	other := d.store(t)
	err = tx.InTx(t.Context(), "a", func(tx *sql.Tx, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		began := time.Now()
		_, err := tx.ExecContext(t.Context(), `CREATE TABLE lost (n INT)`)
		require.NoError(t, err)
		next, err := other.Acquire(t.Context(), "a", "next", time.Hour)
		require.NoError(t, err)
		require.GreaterOrEqual(t, time.Since(began), ttl-ttl/10)
		require.NoError(t, next.Save(t.Context(), "a", eventstore.After(7)))
		return eventstore.After(1), nil
	})
	require.Error(t, err)
	at, err := other.Load(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, eventstore.After(7), at)
	_, err = d.open(t).ExecContext(t.Context(), `SELECT * FROM lost`)
	require.Error(t, err)
}

// SQLite returns an error instead of waiting. The lease waits for the writer itself, and its context ends in the
// meantime.
func TestWaitingForAWriterEndsWithTheContext(t *testing.T) {
	d := sqlite(t, "busy_timeout(0)", "journal_mode(wal)")
	s, other := d.store(t), d.store(t)
	err := s.InTx(t.Context(), "a", func(*sql.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, other.Save(ctx, "b", eventstore.After(1)), context.DeadlineExceeded)
		require.ErrorIs(t, other.InTx(ctx, "b", nil), context.DeadlineExceeded)
		return eventstore.After(1), nil
	})
	require.NoError(t, err)
	require.NoError(t, other.Save(t.Context(), "b", eventstore.After(1)))
}

func TestInvalidTableNames(t *testing.T) {
	db := sqlite(t, usual...).open(t)
	for _, table := range []string{"", "a b", `a"b`, "a;b", "1a", "a.b.c", ".a", "a.", "é", strings.Repeat("a", 64)} {
		_, err := sqlstore.New(t.Context(), db, sqlstore.SQLite, table)
		require.ErrorIs(t, err, eventstore.ErrArgument, table)
		require.ErrorIs(t, sqlstore.CreateTable(t.Context(), db, sqlstore.SQLite, table), eventstore.ErrArgument, table)
	}
	_, err := sqlstore.New(t.Context(), db, 0, "a")
	require.ErrorContains(t, err, "unknown dialect 0")
	_, err = sqlstore.New(t.Context(), nil, sqlstore.SQLite, "a")
	require.ErrorContains(t, err, "the database is nil")
	require.NoError(t, sqlstore.CreateTable(t.Context(), db, sqlstore.SQLite, "select"), "the name is quoted")
	_, err = sqlstore.New(t.Context(), db, sqlstore.SQLite, "select")
	require.NoError(t, err)
}
