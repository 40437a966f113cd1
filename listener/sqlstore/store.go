// Package sqlstore stores the checkpoints of listeners in a table of PostgreSQL or SQLite. If the handler writes its
// results in the same database, listener.NewTx changes both in one transaction. Each result is then stored exactly
// once. The store also has leases, so that of several instances of a listener one works. The package uses
// database/sql, and you choose the driver.
//
//	err := sqlstore.CreateTable(ctx, db, sqlstore.Postgres, "checkpoints") // or create the table yourself
//	store, err := sqlstore.New(ctx, db, sqlstore.Postgres, "checkpoints")
//	l, err := listener.NewTx(client, listener.Config{Name: "balances", Stream: "bank"}, store,
//		func(ctx context.Context, tx *sql.Tx, e eventstore.ResolvedEvent) error { ... })
//
// The id of a checkpoint (see listener.CheckpointID) is in a row of its own, whose name is "$id:" and the name of the
// checkpoint. Both rows change in one transaction. The id has no effect after a statement has changed only the checkpoint.
//
// # Leases
//
// The lease of a listener is in the same row as its checkpoint. It has an owner, a token that grows each time an
// instance acquires the lease, and an expiry time by the clock of the database. Each transaction first locks the row
// and compares the token. So an instance that has lost its lease gets listener.ErrFenced and changes nothing, and the
// results of two instances are never mixed.
//
// The lease cannot be acquired by another instance during a transaction, and each commit renews it. If a transaction
// takes longer than the lease and then fails, another instance can acquire the lease. What a handler does outside its
// transaction is not protected: it can happen twice, and for a moment in two processes at the same time.
//
// An instance that waits for the lease also measures with its own clock. When nobody has renewed the lease for its
// whole time, the instance acquires it, even if it expires later by the clock of the database. That clock was then set
// back. With listener.Config.ReclaimLease, a new instance with the same owner waits only for a transaction in progress.
//
// # PostgreSQL
//
// The transactions have the isolation level READ COMMITTED, whatever the default of the database is. PostgreSQL ends
// a transaction that is idle for longer than the lease, so that a machine that has failed does not keep the lock. So
// a handler must not wait for something else for that long. Set Config.LeaseTTL to a longer time if it has to.
//
// # PgBouncer
//
// A pooler such as PgBouncer in transaction mode gives each transaction another connection to PostgreSQL. With pgx, add
// default_query_exec_mode=exec to the connection string. By default pgx prepares each statement once, and later
// executes it on a connection that may not have it. PostgreSQL then returns an error with the SQLSTATE 26000 or 42P05.
// For the store this is no failure of an event: it repeats the transaction on a new connection, with new calls of the
// handler. So listeners work without the setting too, but more slowly. Statements of your own outside of the store
// fail. PgBouncer from 1.21 on can also be set up for pgx, with max_prepared_statements.
//
// With lib/pq, statements in transactions work without a setting, and so do the store and its handlers. For statements
// of your own outside of transactions, add binary_parameters=yes to the connection string.
//
// # SQLite
//
// SQLite allows one writing transaction at a time, so all listeners with the same database wait for each other. A
// handler must use the transaction that it gets. If it writes in another one, it waits for itself forever. With
// PRAGMA journal_mode = WAL, other connections can read during a transaction. Without it, a commit waits until nobody
// reads, and after 5 s the transaction is repeated, with new calls of the handler. During its transactions the store
// sets the busy_timeout of the connection itself. All instances must run on the machine that has the database, whose
// clock measures the leases.
//
// Each connection to ":memory:" has a database of its own. Call SetMaxOpenConns(1) for such a database, or the table is
// missing on the second connection.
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

// Store is a listener.TxStore[*sql.Tx] and a listener.Leaser. It is safe for concurrent use. Several stores can use
// the same table.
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

// New returns a store in an existing table of db. CreateTable creates the table. Close the database only after Run
// has returned. The name of the table has letters, digits and underscores, and optionally a schema and a dot in
// front. It is quoted, so upper and lower case differ.
func New(ctx context.Context, db *sql.DB, d Dialect, table string) (*Store, error) {
	s, err := open(db, d, table)
	if err != nil {
		return nil, err
	}
	if err := s.checkDialect(ctx); err != nil {
		return nil, err
	}
	if err := s.check(ctx); err != nil {
		return nil, fmt.Errorf("sqlstore: table %s does not exist or has other columns; create it with CreateTable: %w", table, err)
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
		return fmt.Errorf("sqlstore: read the time of the database; the dialect is %v, check whether the database is too: %w", s.dialect, err)
	}
	return nil
}

// Load returns the checkpoint with this name, or listener.ErrNoCheckpoint.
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

// Save replaces the checkpoint with this name, also while an instance has its lease.
func (s *Store) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	if err := s.checkName(name); err != nil {
		return err
	}
	_, err := s.exec(ctx, sqltx.IdleLimit, s.idWriter(ctx, name, listener.CheckpointID(ctx)), s.save, name, at.String())
	return s.wrap(ctx, name, err)
}

// Remove implements listener.Remover. It does not change the lease.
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

// InTx implements listener.TxStore. It does not need the lease. The transaction is rolled back when ctx ends.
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
		return fmt.Errorf("%w: checkpoint %q: the name must be valid UTF-8 without zero bytes", eventstore.ErrArgument, name)
	}
	return nil
}
