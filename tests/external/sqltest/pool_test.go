package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

func TestPartitionsLeaveAConnectionForTheirLeases(t *testing.T) {
	t.Parallel()
	each(t, "a pool of three", []storeKind{viaQueue}, func(t *testing.T, f *fixture) {
		f.write(40)
		store, open := f.open(" pool_max_conns=3"), make(chan struct{})
		release := sync.OnceFunc(func() { close(open) })
		defer release()
		var calls atomic.Int64
		cfg := listener.Config{
			Name: checkpoint, Stream: stream, Partitions: 8, Key: func(e eventstore.ResolvedEvent) string { return fmt.Sprint(e.Event.Number) },
		}
		l := f.follow(store, cfg, func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
			calls.Add(1)
			<-open
			return tx.write(ctx, `INSERT INTO effects (n) VALUES ($1)`, e.Event.Number)
		})
		f.await("two transactions", func() bool { return calls.Load() >= 2 })
		require.Never(t, func() bool { return calls.Load() > 2 }, 500*time.Millisecond, 10*time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
		defer cancel()
		require.NoError(t, l.Check(ctx, time.Hour), "it reads the store")
		release()
		require.NoError(t, l.CatchUp(ctx))
		require.ElementsMatch(t, f.good(), f.effects())
	})
}

// openPool opens a store whose pool has this many connections, and keeps them all open.
func (f *fixture) openPool(size int) anyStore {
	if f.kind != viaSQL {
		return f.open(fmt.Sprint(" pool_max_conns=", size))
	}
	s := f.open("")
	s.(*sqlStore).db.SetMaxOpenConns(size)
	s.(*sqlStore).db.SetMaxIdleConns(size)
	return s
}

// occupy takes n connections from the pool of a store, as queries of the application do.
func (f *fixture) occupy(s anyStore, n int) (release func()) {
	var releases []func()
	for range n {
		switch s := s.(type) {
		case *pgxStore:
			conn, err := s.pool.Acquire(f.t.Context())
			require.NoError(f.t, err)
			releases = append(releases, conn.Release)
		case *sqlStore:
			conn, err := s.db.Conn(f.t.Context())
			require.NoError(f.t, err)
			releases = append(releases, func() { _ = conn.Close() })
		}
	}
	release = sync.OnceFunc(func() {
		for _, release := range releases {
			release()
		}
	})
	f.t.Cleanup(release)
	return release
}

// connections returns how many connections the stores have opened so far, and how many of them are still open.
func (f *fixture) connections() (opened, open int) {
	f.proxy.breakAll(func(l *link) {
		opened++
		if !l.isDead {
			open++
		}
	})
	return opened, open
}

func TestAFullPoolIsReportedAndKeepsItsConnections(t *testing.T) {
	t.Parallel()
	each(t, "four connections", bothStores, func(t *testing.T, f *fixture) {
		s := f.openPool(4)
		release := f.occupy(s, 4)
		f.write(3)
		l := f.follow(s, shortLease(), apply)
		f.await("the error", func() bool { return l.Status().LastError != nil })
		require.ErrorContains(t, l.Status().LastError, "the connection pool is full: all its connections (4) are in use")
		release()
		f.requireExact()
		_, open := f.connections()
		require.GreaterOrEqual(t, open, 3, "on a busy machine, a renewal can run out of time and close its own")
	})
}

// The store gives up its own connection when it has waited too long for a lock, but the others have done nothing wrong.
func TestAWaitForALockKeepsTheIdleConnections(t *testing.T) {
	t.Parallel()
	each(t, "six connections", bothStores, func(t *testing.T, f *fixture) {
		s := f.openPool(6)
		f.occupy(s, 6)()
		migration := f.session()
		migration(`BEGIN; LOCK checkpoints`)
		_, err := s.plain().(listener.Leaser).Acquire(t.Context(), checkpoint, "me", leaseTTL)
		require.ErrorContains(t, err, "the database has not answered")
		migration(`COMMIT`)
		before, _ := f.connections()
		f.occupy(s, 4)()
		after, _ := f.connections()
		require.LessOrEqual(t, after-before, 1, "new connections; one may be the request that cancels the statement")
	})
}

// Trying the connections one by one would take the store's call timeout for each.
func TestSilentConnectionsAreClosedTogether(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaQueue)
	s := f.openPool(20)
	f.occupy(s, 20)()
	f.proxy.breakAll((*link).freeze)
	leaser := s.plain().(listener.Leaser)
	_, err := leaser.Acquire(t.Context(), checkpoint, "me", leaseTTL)
	require.ErrorContains(t, err, "the database has not answered")
	_, err = leaser.Acquire(t.Context(), checkpoint, "me", time.Minute)
	require.NoError(t, err)
}

func TestAReadOnlyServerKeepsThePoolUntilAnotherCanWrite(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaQueue)
	admin := f.session()
	admin(`ALTER ROLE CURRENT_USER SET default_transaction_read_only = on`)
	s := f.openPool(10)
	f.occupy(s, 10)()
	for range 3 {
		require.ErrorContains(t, s.plain().Save(t.Context(), checkpoint, eventstore.Start), readOnly)
	}
	require.EqualValues(t, 10, s.(*pgxStore).pool.Stat().IdleConns())

	admin(`ALTER ROLE CURRENT_USER RESET default_transaction_read_only`)
	require.NoError(t, s.plain().Save(t.Context(), checkpoint, eventstore.Start))
	require.NoError(t, s.exec(t.Context(), addEffect, 1), "the application can write again too")
}

// A program with a store for each listener must get the same free connection as one with a single store.
func TestAllStoresOfAPoolLeaveOneConnectionFree(t *testing.T) {
	t.Parallel()
	each(t, "a pool of three", bothStores, func(t *testing.T, f *fixture) {
		f.write(1)
		first, open := f.openPool(3), make(chan struct{})
		release := sync.OnceFunc(func() { close(open) })
		defer release()
		var calls atomic.Int64
		for i := range 5 {
			cfg := listener.Config{Name: fmt.Sprint("model ", i), Stream: stream}
			f.follow(f.onSamePool(first), cfg, func(context.Context, txn, eventstore.ResolvedEvent) error {
				calls.Add(1)
				<-open
				return nil
			})
		}
		f.await("two transactions", func() bool { return calls.Load() >= 2 })
		require.Never(t, func() bool { return calls.Load() > 2 }, 500*time.Millisecond, 10*time.Millisecond)
		require.NoError(t, first.exec(t.Context(), `SELECT 1`))
		release()
		f.await("all listeners", func() bool { return calls.Load() >= 5 })
	})
}

// onSamePool returns another store on the pool of s.
func (f *fixture) onSamePool(s anyStore) anyStore {
	var err error
	if f.kind == viaSQL {
		other := *s.(*sqlStore)
		other.store, err = sqlstore.New(f.t.Context(), other.db, sqlstore.Postgres, "checkpoints")
		require.NoError(f.t, err)
		return &other
	}
	other := *s.(*pgxStore)
	other.store, err = pgxstore.New(f.t.Context(), other.pool, "checkpoints")
	require.NoError(f.t, err)
	return &other
}

func TestALongTransactionNeedsNoSecondConnection(t *testing.T) {
	t.Parallel()
	for name, size := range map[string]int{"a pool of one": 1, "the application has the others": 3} {
		each(t, name, bothStores, func(_ *testing.T, f *fixture) {
			s := f.openPool(size)
			f.occupy(s, size-1)
			f.write(1)
			f.follow(s, shortLease(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
				return errors.Join(apply(ctx, tx, e), tx.write(ctx, `SELECT pg_sleep($1)`, 2*leaseTTL.Seconds()))
			})
			f.requireExact()
		})
	}
}

// The store repeats the transaction after the migration. The handler and the application use statements that they have
// prepared by name.
func TestAMigrationKeepsTheNamedStatementsOfAPool(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaQueue)
	f.exec(`ALTER TABLE effects ADD COLUMN more INT`)
	config, err := pgxpool.ParseConfig(f.source)
	require.NoError(t, err)
	config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		return errorOf(conn.Prepare(ctx, "add", addEffect))
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	defer pool.Close()
	store, err := pgxstore.New(t.Context(), pool, "checkpoints")
	require.NoError(t, err)
	f.occupy(&pgxStore{pool: pool}, 3)()
	handle := func(tx *pgxstore.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		tx.Queue(`UPDATE effects SET more = $1`, 7)
		return at, errorOf(tx.Exec(t.Context(), "add", 1))
	}
	require.NoError(t, store.InTx(t.Context(), checkpoint, handle))

	f.exec(`ALTER TABLE effects ALTER more TYPE BIGINT`)
	require.NoError(t, store.InTx(t.Context(), checkpoint, handle))

	require.Equal(t, []int64{1, 1}, f.effects())
	idle := pool.AcquireAllIdle(t.Context())
	for _, conn := range idle {
		err = errors.Join(err, errorOf(conn.Exec(t.Context(), "add", 2)))
		conn.Release()
	}
	require.NoError(t, err)
	require.Len(t, idle, 2, "only the connection that has failed is closed")
}

func TestAMigrationKeepsTheStatementsOfADatabase(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaSQL)
	f.exec(`ALTER TABLE effects ADD COLUMN more INT`)
	config, err := pgx.ParseConfig(f.source)
	require.NoError(t, err)
	db := stdlib.OpenDB(*config, stdlib.OptionAfterConnect(func(ctx context.Context, conn *pgx.Conn) error {
		return errorOf(conn.Prepare(ctx, "add", addEffect))
	}))
	defer func() { require.NoError(t, db.Close()) }()
	store, err := sqlstore.New(t.Context(), db, sqlstore.Postgres, "checkpoints")
	require.NoError(t, err)
	update := func(value int64) error {
		return store.InTx(t.Context(), checkpoint, func(tx *sql.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			return at, errorOf(tx.ExecContext(t.Context(), `UPDATE effects SET more = $1`, value))
		})
	}
	require.NoError(t, update(1))

	f.exec(`ALTER TABLE effects ALTER more TYPE BIGINT`)
	require.NoError(t, update(1<<40))

	require.NoError(t, errorOf(db.ExecContext(t.Context(), "add", 1)))
}

// Such a database does not close a connection, but returns it to the pool of pgx.
func TestADatabaseOnAPoolOfPgxClosesItsOutdatedConnections(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaSQL)
	f.exec(`ALTER TABLE effects ADD COLUMN more INT`)
	db := stdlib.OpenDBFromPool(database{source: f.source + " pool_max_conns=1"}.pool(t))
	defer func() { require.NoError(t, db.Close()) }()
	store, err := sqlstore.New(t.Context(), db, sqlstore.Postgres, "checkpoints")
	require.NoError(t, err)
	update := func(tx *sql.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		return at, errorOf(tx.ExecContext(t.Context(), `UPDATE effects SET more = $1`, int64(1<<40)))
	}
	require.NoError(t, errorOf(db.ExecContext(t.Context(), addEffect, 1)))
	require.ErrorContains(t, store.InTx(t.Context(), checkpoint, update), "encode")
	require.NoError(t, errorOf(db.ExecContext(t.Context(), addEffect, 2)), "the application's statement still works")

	f.exec(`ALTER TABLE effects ALTER more TYPE BIGINT`)
	require.NoError(t, store.InTx(t.Context(), checkpoint, update))
}
