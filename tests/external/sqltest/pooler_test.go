package sqltest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// pooled makes connections like those to a pooler that gives each transaction another connection to the database. The
// driver lib/pq prepares a statement with arguments first. Outside of a transaction, the pooler may then execute
// another statement with this name. So such statements are refused here.
type pooled struct {
	driver driver.Driver
	lost   *atomic.Int32 // how many connections are lost before their next transaction
}

type pooledConn struct {
	driver.Conn
	lost *atomic.Int32
	inTx bool
}

type pooledTx struct {
	driver.Tx
	conn *pooledConn
}

var errOutside = errors.New("a statement with arguments outside of a transaction")

func (d pooled) Open(source string) (driver.Conn, error) {
	c, err := d.driver.Open(source)
	return &pooledConn{Conn: c, lost: d.lost}, err
}

func (c *pooledConn) BeginTx(ctx context.Context, o driver.TxOptions) (driver.Tx, error) {
	if c.lost.Add(-1) >= 0 {
		return nil, driver.ErrBadConn
	}
	tx, err := c.Conn.(driver.ConnBeginTx).BeginTx(ctx, o)
	c.inTx = err == nil
	return pooledTx{tx, c}, err
}

func (t pooledTx) Commit() error   { t.conn.inTx = false; return t.Tx.Commit() }
func (t pooledTx) Rollback() error { t.conn.inTx = false; return t.Tx.Rollback() }

func (c *pooledConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if len(args) > 0 && !c.inTx {
		return nil, errOutside
	}
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, query, args)
}

func (c *pooledConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if len(args) > 0 && !c.inTx {
		return nil, errOutside
	}
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, query, args)
}

func TestStoresWorkBehindAPooler(t *testing.T) {
	d := postgres(t)
	var lost atomic.Int32
	name := fmt.Sprint("pooled", databases.Load()) // a name can be registered once, and -count repeats the test
	sql.Register(name, pooled{d.open(t).Driver(), &lost})
	d.driver = name
	s := d.store(t)
	useStore(t, s)
	lost.Store(5) // the pooler was restarted
	at, err := s.Load(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, eventstore.After(3), at)
}

// useStore calls the methods of a store.
func useStore(t *testing.T, s *sqlstore.Store) {
	t.Helper()
	require.NoError(t, s.Save(t.Context(), "a", eventstore.After(1)))
	l, err := s.Acquire(t.Context(), "a", "me", time.Minute)
	require.NoError(t, err)
	require.NoError(t, l.Renew(t.Context()))
	require.NoError(t, l.Save(t.Context(), "a", eventstore.After(2)))
	require.NoError(t, s.InTx(t.Context(), "a", func(_ *sql.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		require.Equal(t, eventstore.After(2), at)
		return eventstore.After(3), nil
	}))
	require.NoError(t, l.Release(t.Context()))
}

// pgx prepares each statement once per connection, unless its settings say otherwise. A pooler later executes it on
// another connection to PostgreSQL, which does not have it, or prepares it where it exists already.
func TestStoresWorkBehindAPoolerWithPgx(t *testing.T) {
	for _, settings := range []string{"", " default_query_exec_mode=exec"} {
		t.Run("settings"+settings, func(t *testing.T) {
			d := behindPooler(t, postgres(t), 3)
			d.source += settings
			for range 5 {
				useStore(t, d.store(t))
			}
			keysIn(t, d)
			followAll(t, d, 60, func(*sql.Tx, eventstore.ResolvedEvent) {})
		})
	}
}

// The database fails while the store repeats a transaction. The listener still has the error of the first call of its
// handler, and must not take it for a failure of the event.
func TestOutagesWhileATransactionIsRepeated(t *testing.T) {
	d := postgres(t)
	d.store(t)
	db := d.open(t)
	s, err := sqlstore.New(t.Context(), db, d.dialect, "checkpoints")
	require.NoError(t, err)
	err = s.InTx(t.Context(), "a", func(*sql.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		require.NoError(t, db.Close())
		return eventstore.Checkpoint{}, &pgconn.PgError{Code: "26000", Message: "prepared statement does not exist"}
	})
	require.ErrorContains(t, err, "database is closed")
	require.ErrorIs(t, err, listener.ErrStoreUnavailable)
}

// The store is opened for the wrong kind of database.
func TestWrongDialects(t *testing.T) {
	lite := sqlite(t, usual...)
	lite.dialect = sqlstore.Postgres
	requireWrongDialect(t, lite, "check that the database matches the dialect PostgreSQL")
}

func TestWrongDialectsPostgres(t *testing.T) {
	d := postgres(t)
	d.dialect = sqlstore.SQLite
	requireWrongDialect(t, d, "check that the database matches the dialect SQLite")
}

func requireWrongDialect(t *testing.T, d database, says string) {
	t.Helper()
	db := d.open(t)
	require.ErrorContains(t, sqlstore.CreateTable(t.Context(), db, d.dialect, "checkpoints"), says)
	_, err := sqlstore.New(t.Context(), db, d.dialect, "checkpoints")
	require.ErrorContains(t, err, says)
}
