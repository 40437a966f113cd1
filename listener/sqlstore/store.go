// Package sqlstore stores listener checkpoints in a PostgreSQL or SQLite table. If the handler writes to the same
// database, [listener.NewTx] commits its changes and the checkpoint in one transaction, so that each event takes effect
// exactly once. The store also grants leases, so that you can run standby instances. It uses [database/sql] with a
// driver of your choice.
//
//	err := sqlstore.CreateTable(ctx, db, sqlstore.Postgres, "checkpoints") // or create the table yourself
//	store, err := sqlstore.New(ctx, db, sqlstore.Postgres, "checkpoints")
//	l, err := listener.NewTx(client, listener.Config{Name: "balances", Stream: "bank"}, store,
//		func(ctx context.Context, tx *sql.Tx, e eventstore.ResolvedEvent) error { ... })
//
// The ID of a checkpoint (see [listener.CheckpointID]) is kept in a second row, named "$id:" followed by the
// checkpoint's name, and is updated in the same transaction. It is ignored if you change only the checkpoint with SQL.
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
// # PostgreSQL
//
// Transactions use the READ COMMITTED isolation level, regardless of the database's default. PostgreSQL aborts a
// transaction that is idle for longer than the lease, so that a failed machine cannot keep the lock. If your handler
// has to wait that long for something else, increase [listener.Config.LeaseTTL].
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
// Because SQLite allows only one write transaction at a time, listeners that share a database take turns, and a handler
// deadlocks if it writes in another transaction than the one it is given. With PRAGMA journal_mode = WAL, other
// connections can read during a transaction. Without it, a commit waits for all readers, and after 5 s the transaction
// is retried, calling the handler again. The store sets the connection's busy_timeout itself during its transactions.
// All instances must run on the machine that holds the database, whose clock times the leases.
//
// Each connection to ":memory:" has its own database, so call SetMaxOpenConns(1), or the table will be missing on the
// second connection.
package sqlstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/sqltx"
	"github.com/goeventstore/eventstore/listener"
)

// Store is a [listener.TxStore] for *sql.Tx and a [listener.Leaser]. It is safe for concurrent use, and several stores
// can share a table.
type Store struct {
	*statements
	tx    sqltx.DB
	table string
}

var (
	_ listener.TxStore[*sql.Tx] = (*Store)(nil)
	_ listener.Leaser           = (*Store)(nil)
	_ listener.Remover          = (*Store)(nil)
)

// New returns a store that uses an existing table of db; see [CreateTable]. The table name may contain letters, digits
// and underscores, and may be qualified with a schema. It is quoted and therefore case-sensitive. Close the database
// only after Run has returned.
func New(ctx context.Context, db *sql.DB, d Dialect, table string) (*Store, error) {
	s, err := open(db, d, table)
	if err != nil {
		return nil, err
	}
	if err := s.checkDialect(ctx); err != nil {
		return nil, err
	}
	if err := s.check(ctx); err != nil {
		return nil, fmt.Errorf("sqlstore: table %s does not exist or has the wrong columns; create it with CreateTable: %w", table, err)
	}
	return s, nil
}

func open(db *sql.DB, d Dialect, table string) (*Store, error) {
	if db == nil {
		return nil, fmt.Errorf("sqlstore: %w: the database is nil", eventstore.ErrArgument)
	}
	st, err := d.statements(table)
	if err != nil {
		return nil, fmt.Errorf("sqlstore: %w", err)
	}
	return &Store{statements: st, tx: sqltx.DB{DB: db, SQLite: d == SQLite}, table: table}, nil
}

func (s *Store) check(ctx context.Context) error {
	return s.tx.Do(ctx, 0, func(tx *sql.Tx) error {
		rows, err := tx.QueryContext(ctx, s.probe)
		if err != nil {
			return err
		}
		return errors.Join(rows.Close(), rows.Err())
	})
}

// checkDialect returns an error if the database does not understand the dialect.
func (s *Store) checkDialect(ctx context.Context) error {
	err := s.tx.Do(ctx, 0, func(tx *sql.Tx) error {
		var now int64
		return tx.QueryRowContext(ctx, s.clock).Scan(&now)
	})
	if err != nil {
		return fmt.Errorf("sqlstore: read the database clock; check that the database matches the dialect %v: %w", s.dialect, err)
	}
	return nil
}

// Load returns the named checkpoint, or [listener.ErrNoCheckpoint].
func (s *Store) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if err := s.checkName(name); err != nil {
		return eventstore.Checkpoint{}, err
	}
	var checkpoint, id sql.NullString
	err := s.tx.Do(ctx, 0, func(tx *sql.Tx) error {
		err := tx.QueryRowContext(ctx, s.load, idName(name), name).Scan(&checkpoint, &id)
		if errors.Is(err, sql.ErrNoRows) {
			return nil
		}
		return err
	})
	if err != nil {
		return eventstore.Checkpoint{}, s.wrap(ctx, name, err)
	}
	if !checkpoint.Valid {
		return eventstore.Checkpoint{}, fmt.Errorf("%w %q in table %s", listener.ErrNoCheckpoint, name, s.table)
	}
	listener.ReportCheckpointID(ctx, id.String)
	return s.parse(name, checkpoint)
}

// Save replaces the named checkpoint, even while an instance holds its lease.
func (s *Store) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	if err := s.checkName(name); err != nil {
		return err
	}
	_, err := s.exec(ctx, sqltx.IdleLimit, s.idWriter(ctx, name, listener.CheckpointID(ctx)), s.save, name, at.String())
	return s.wrap(ctx, name, err)
}

// Remove implements [listener.Remover]. It leaves the lease unchanged.
func (s *Store) Remove(ctx context.Context, name string) error {
	if err := s.checkName(name); err != nil {
		return err
	}
	_, err := s.exec(ctx, sqltx.IdleLimit, s.idWriter(ctx, name, ""), s.forget, name)
	if err == nil {
		_, err = s.exec(ctx, sqltx.IdleLimit, nil, s.clean, name)
	}
	return s.wrap(ctx, name, err)
}

// exec executes a statement in a transaction with the isolation level of the store. With a stricter default of the
// database, the statement could fail when another transaction changes the row. If the statement has changed a row, exec
// calls then in the same transaction, unless that is nil.
func (s *Store) exec(ctx context.Context, limit time.Duration, then func(*sql.Tx) error, statement string, args ...any) (changed int64, err error) {
	err = s.tx.Do(ctx, limit, func(tx *sql.Tx) error {
		result, err := tx.ExecContext(ctx, statement, args...)
		if err == nil {
			changed, err = result.RowsAffected()
		}
		if err != nil || changed == 0 || then == nil {
			return err
		}
		return then(tx)
	})
	return changed, err
}

// idName returns the name of the row with the id of a checkpoint. A further column would need a migration, and another
// text in the column of the checkpoint would stop instances of earlier releases.
func idName(name string) string { return "$id:" + name }

// idWriter returns a function that replaces the id of a checkpoint, or removes it if id is empty. The transaction must have
// locked the row of the checkpoint.
func (s *Store) idWriter(ctx context.Context, name, id string) func(*sql.Tx) error {
	return func(tx *sql.Tx) (err error) {
		if id == "" {
			_, err = tx.ExecContext(ctx, s.clean, idName(name))
		} else {
			_, err = tx.ExecContext(ctx, s.save, idName(name), id)
		}
		return err
	}
}

// InTx implements [listener.TxStore]. It does not require the lease. The transaction is rolled back when ctx is done.
func (s *Store) InTx(ctx context.Context, name string, do func(tx *sql.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	return s.inTx(ctx, name, 0, func(*row) error { return nil }, do, func(tx *sql.Tx, next string) error {
		_, err := tx.ExecContext(ctx, s.setCheckpoint, next, name)
		return err
	})
}

// inTx calls do and save in a transaction that has locked the row of a checkpoint, if check returns nil for that row.
func (s *Store) inTx(
	ctx context.Context, name string, limit time.Duration, check func(*row) error,
	do func(*sql.Tx, eventstore.Checkpoint) (eventstore.Checkpoint, error), save func(tx *sql.Tx, next string) error,
) error {
	if err := s.checkName(name); err != nil {
		return err
	}
	hasFailed := false // an error of do, in any attempt
	err := s.tx.Do(ctx, limit, func(tx *sql.Tx) error {
		r, err := s.lockRow(ctx, tx, name)
		if err == nil {
			err = check(&r)
		}
		if err != nil {
			return err
		}
		at, err := s.parse(name, r.checkpoint)
		if err != nil {
			return err
		}
		next, err := do(tx, at)
		if err != nil {
			hasFailed = true
			if s.isOutage(err) || isBroken(tx) {
				return fmt.Errorf("%w: %w", listener.ErrStoreUnavailable, err)
			}
			return sqltx.NotBusy{Err: err}
		}
		if err := save(tx, next.String()); err != nil || next == at {
			return err
		}
		return s.idWriter(ctx, name, listener.CheckpointID(ctx))(tx)
	})
	var byHandler sqltx.NotBusy
	switch {
	case errors.As(err, &byHandler), errors.Is(err, listener.ErrStoreUnavailable): // do has returned it
		return err
	case s.isRefusal(err):
		err = fmt.Errorf("%w: %w", listener.ErrCommitRefused, err)
	case err != nil && hasFailed: // the caller may still have an error of do from an earlier attempt
		err = fmt.Errorf("%w: %w", listener.ErrStoreUnavailable, err)
	}
	return s.wrap(ctx, name, err)
}

// row is the row of a checkpoint. now is the time of the database.
type row struct {
	checkpoint          sql.NullString
	owner               string
	token, expires, now int64
}

// isFree reports whether the lease is free or expired.
func (r *row) isFree() bool { return r.expires <= r.now }

func (r *row) scan(from *sql.Row) error {
	return from.Scan(&r.checkpoint, &r.owner, &r.token, &r.expires, &r.now)
}

// lockRow locks the row of a checkpoint, and adds it if it does not exist.
func (s *Store) lockRow(ctx context.Context, tx *sql.Tx, name string) (r row, err error) {
	if !s.writeFirst {
		err := r.scan(tx.QueryRowContext(ctx, s.lock, name))
		if !errors.Is(err, sql.ErrNoRows) {
			return r, err
		}
	}
	if _, err := tx.ExecContext(ctx, s.insert, name); err != nil {
		return r, err
	}
	return r, r.scan(tx.QueryRowContext(ctx, s.lock, name))
}

// wrap adds the name of the checkpoint to an error. It also adds the error of ctx if ctx has ended, because some
// drivers return another one.
func (s *Store) wrap(ctx context.Context, name string, err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("checkpoint %q in table %s: %w", name, s.table, err)
	if ctxErr := ctx.Err(); ctxErr != nil && !errors.Is(err, ctxErr) {
		err = fmt.Errorf("%w: %w", ctxErr, err)
	}
	return err
}

func (s *Store) parse(name string, checkpoint sql.NullString) (at eventstore.Checkpoint, err error) {
	if !checkpoint.Valid {
		return at, nil
	}
	if err := at.UnmarshalText([]byte(checkpoint.String)); err != nil {
		return at, fmt.Errorf("checkpoint %q in table %s is not valid; set it to NULL to start over: %w", name, s.table, err)
	}
	return at, nil
}

// checkName returns an error for a name that PostgreSQL cannot store as text.
func (s *Store) checkName(name string) error {
	if !utf8.ValidString(name) || strings.ContainsRune(name, 0) {
		return fmt.Errorf("%w: checkpoint %q: the name must be valid UTF-8 without NUL bytes", eventstore.ErrArgument, name)
	}
	return nil
}
