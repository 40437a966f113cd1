// Package sqlstore stores listener checkpoints in a PostgreSQL or SQLite table. If the handler writes to the same
// database, [listener.NewTx] commits its changes and the checkpoint in one transaction, so that each event takes effect
// exactly once. The store also grants leases, so that you can run standby instances. It uses [database/sql] with a
// driver of your choice. For PostgreSQL choose that of pgx, because lib/pq hangs on a connection that has gone silent.
// Package pgxstore is several times as fast and uses the same table.
//
//	err := sqlstore.CreateTable(ctx, db, sqlstore.Postgres, "checkpoints") // or create the table yourself
//	store, err := sqlstore.New(ctx, db, sqlstore.Postgres, "checkpoints")
//	l, err := listener.NewTx(client, listener.Config{Name: "balances", Stream: "bank"}, store,
//		func(ctx context.Context, tx *sql.Tx, e eventstore.ResolvedEvent) error { ... })
//
// # Leases
//
// A listener's lease is stored in the same row as its checkpoint. It consists of an owner, a fencing token that
// increases with each acquisition, and an expiry time by the database's clock. Every transaction first locks the row
// and checks the token, so an instance that has lost its lease gets [listener.ErrFenced] and changes nothing, and the
// results of two instances are never mixed.
//
// No other instance can acquire the lease during a transaction, and each commit renews it. If a transaction outlasts
// the lease and then fails, another instance can take over. Side effects outside the transaction are not protected:
// they can happen twice, and briefly in two processes at once.
//
// In case the database's clock is set back, a waiting instance also uses its own clock, and acquires a lease that has
// not been renewed for its full duration. With [listener.Config.ReclaimLease], a new instance with the same owner waits
// only for a transaction in progress.
//
// After a crash, a lease of this store has to expire. A standby takes a lease of package pgxstore as soon as it sees
// that its process has ended, whichever of the two stores the standby uses.
//
// # PostgreSQL
//
// Transactions use the READ COMMITTED isolation level, regardless of the database's default. New looks up the schema of
// the table, so a handler may change its search_path. If it changes its role, that role needs access to the table.
//
// The role needs SELECT, INSERT and UPDATE on the table. Without DELETE, Remove leaves rows that have no checkpoint.
//
// Use one store for all listeners, on a pool of its own. Their transactions leave one connection of the pool free for
// renewing leases, however many stores share it. If other queries fill the pool, the error says so.
//
// A listener's transaction that sends nothing for longer than the lease is aborted, so that a failed machine cannot
// keep its locks. That includes those of [listener.Reset] and of a replay, but not your own calls of InTx. If your
// handler has to wait that long for something else, increase [listener.Config.LeaseTTL]. A statement may take longer.
// PostgreSQL does not abort a transaction that has stopped in the middle of a pipeline, so an instance that needs the
// same lease ends its session. It stays until the server's TCP keepalive ends it if the role may not read
// pg_stat_activity or call pg_terminate_backend, or if no instance needs that lease, as in a replay or the Reset of a
// listener with partitions.
//
// A connection to a read-only server is given up at once, and one that has gone silent after about LeaseTTL. If all
// idle connections have gone silent, each costs up to a third of that, so keep few of them. During a transaction the
// store needs a spare connection to notice silence. Without one it keeps waiting, while a standby can take over.
//
// A crash or a failover can lose the rows that a handler of [listener.New] has written since the last save. So the
// first save after either, or after a restart, gives up the lease, and the listener continues at the stored checkpoint.
// So does the first after pg_stat_reset_shared, because the store recognizes a crash by the reset of the server's
// statistics. It cannot if EXECUTE on pg_stat_get_bgwriter_stat_reset_time was revoked. Rows in an UNLOGGED table are
// lost for good. A listener with transactions needs none of this, and does not read the statistics.
//
// After a migration has changed the type of a column, restart the process. The statements that pgx has prepared keep
// the old type, and can store 2.75 as 2 without an error.
//
// # Errors that never count against an event
//
// Some errors can hit a good event although an empty transaction works, so the listener waits instead of applying
// [listener.Config.OnFailure]: a lost connection, a deadlock, lock_timeout, statement_timeout, a denied permission, a
// full disk, and a server that stops or is read-only. The handler must return the driver's error, preferably wrapped
// with %w. If a deadline of the handler itself has passed, the store first repeats the transaction without waiting for
// locks, to see whether a migration was the cause. It also repeats one whose prepared statements may be outdated.
//
// SQLite's errors are recognized by their text. So on any database, an error without a SQLSTATE counts as an outage if
// it has SQLite's words for a lock or a failed disk, such as "database is locked" or "disk is full". That includes an
// error of your own that quotes these words from an event, so do not quote the text of an event in an error.
//
// A row that a security policy refuses has the code of a denied permission. It counts against its event only under
// [listener.RetryThenHold], because a wrong policy refuses every row.
//
// A statement that the driver refuses, for example for having too many parameters, counts against its event. With
// database/sql there are two exceptions, which stop the listener at that event: pgx reports a statement of 1 GiB or
// more as a lost connection, and a transaction can never end after the Value method of a query's argument has panicked.
// Package pgxstore has neither.
//
// # PgBouncer
//
// A pooler such as PgBouncer in transaction mode may run each transaction on a different server connection. With pgx,
// add default_query_exec_mode=exec to the connection string, or set max_prepared_statements in PgBouncer 1.21 or later.
// Otherwise pgx prepares a statement on one connection and executes it on another, which fails with SQLSTATE 26000 or
// 42P05. The store does not count that as a failure of the event, and retries the transaction on a new connection,
// calling the handler again. Listeners therefore still work, more slowly, but your own statements outside the store
// fail.
//
// With lib/pq, statements in transactions need no setting, which covers the store and its handlers. For your own
// statements outside transactions, add binary_parameters=yes to the connection string.
//
// # SQLite
//
// These drivers are tested, with these settings after the name of the file:
//
//	modernc.org/sqlite             ?_pragma=journal_mode(wal)&_pragma=busy_timeout(10000)&_txlock=immediate
//	github.com/glebarez/go-sqlite  the same
//	github.com/mattn/go-sqlite3    ?_journal_mode=wal&_busy_timeout=10000&_txlock=immediate
//
// Because SQLite allows only one write transaction at a time, listeners that share a database take turns, and a handler
// deadlocks if it writes in another transaction than the one it is given. A busy Store rests for a fifth of the time,
// so that your application can write too, which works best if all listeners of a process share one Store. With PRAGMA
// journal_mode = WAL, other connections can read during a transaction. Without it, a commit waits for all readers, and
// after 5 s the transaction is retried, calling the handler again. The store sets the connection's busy_timeout itself
// during its transactions. All instances must run on the machine that holds the database, whose clock times the leases.
//
// Each connection to ":memory:" has its own database, so call SetMaxOpenConns(1), or the table will be missing on the
// second connection.
//
// # Reserved names
//
// The ID of a checkpoint (see [listener.CheckpointID]) is kept in a second row, named "$id:" followed by the
// checkpoint's name, and is updated in the same transaction. It is ignored if you change only the checkpoint with SQL.
// So do not give a listener a name that begins with "$id:".
package sqlstore

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	tables "github.com/goeventstore/eventstore/listener/internal/table"
)

// Store is a [listener.TxStore] for *sql.Tx and a [listener.Leaser]. It is safe for concurrent use, and several stores
// can share a table.
type Store struct {
	location
	table *tables.Store[*sql.Tx]
}

// location identifies the database and the table, so that we can detect listeners that share a checkpoint. Store embeds
// it under this lowercase alias, because embedding tables.Place directly would add an exported field.
type location = tables.Place

var (
	_ listener.TxStore[*sql.Tx] = (*Store)(nil)
	_ listener.Leaser           = (*Store)(nil)
	_ listener.Remover          = (*Store)(nil)
)

// CreateTable creates the table for a [Store] unless it already exists, even in a later schema of the search path. It
// never alters an existing table. The table has these columns:
//
//	name       TEXT NOT NULL PRIMARY KEY
//	checkpoint TEXT                        -- NULL if there is no checkpoint
//	owner      TEXT NOT NULL DEFAULT ''    -- display name of the lease holder
//	token      BIGINT NOT NULL DEFAULT 0   -- fencing token of the latest lease; only increases
//	expires    BIGINT NOT NULL DEFAULT 0   -- Unix milliseconds by the database clock; 0 if the lease is free
func CreateTable(ctx context.Context, db *sql.DB, d Dialect, table string) error {
	driver, err := newDatabase(db, d)
	if err != nil {
		return err
	}

	if err := tables.Create(ctx, driver, table); err != nil {
		return fmt.Errorf("sqlstore: %w", err)
	}
	return nil
}

// New returns a store that uses an existing table of db; see [CreateTable]. The table name may contain letters, digits
// and underscores, and may be qualified with a schema. Neither part may begin with a digit or have more than 63
// characters. The name is quoted and therefore case-sensitive. Close the database only after Run has returned.
func New(ctx context.Context, db *sql.DB, d Dialect, table string) (*Store, error) {
	driver, err := newDatabase(db, d)
	if err != nil {
		return nil, err
	}

	opened, err := tables.Open(ctx, driver, table)
	if err != nil {
		return nil, fmt.Errorf("sqlstore: %w", err)
	}
	return &Store{location: opened.Place(), table: opened}, nil
}

// Load returns the named checkpoint, or [listener.ErrNoCheckpoint].
func (s *Store) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	return s.table.Load(ctx, name)
}

// Save replaces the named checkpoint, even while an instance holds its lease.
func (s *Store) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return s.table.Save(ctx, name, at)
}

// Remove implements [listener.Remover]. It leaves the lease unchanged.
func (s *Store) Remove(ctx context.Context, name string) error { return s.table.Remove(ctx, name) }

// InTx implements [listener.TxStore]. It does not require the lease. The transaction is rolled back when ctx is done.
func (s *Store) InTx(
	ctx context.Context, name string, do func(tx *sql.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error),
) error {
	return s.table.InTx(ctx, name, do)
}

// Acquire implements [listener.Leaser]. The returned lease is also a [listener.TxStore] for *sql.Tx.
func (s *Store) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	return s.table.Acquire(ctx, name, owner, ttl)
}
