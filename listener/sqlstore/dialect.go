package sqlstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/sqltx"
	"github.com/goeventstore/eventstore/listener/internal/table"
)

// Dialect identifies the database engine.
type Dialect int

// The supported databases.
const (
	Postgres Dialect = iota + 1 // PostgreSQL 9.6 or later
	SQLite                      // SQLite 3.24 or later
)

// String returns the name of the database.
func (d Dialect) String() string {
	switch d {
	case Postgres:
		return "PostgreSQL"
	case SQLite:
		return "SQLite"
	}
	return fmt.Sprintf("Dialect(%d)", int(d))
}

// database adapts a *sql.DB to table.Database. The store's logic is in package table, and is shared with pgxstore.
type database struct{ db sqltx.DB }

func newDatabase(db *sql.DB, d Dialect) (database, error) {
	switch {
	case db == nil:
		return database{}, fmt.Errorf("sqlstore: %w: the database is nil", eventstore.ErrArgument)
	case d != Postgres && d != SQLite:
		return database{}, fmt.Errorf("sqlstore: %w: unknown dialect %d", eventstore.ErrArgument, int(d))
	}
	return database{sqltx.DB{DB: db, SQLite: d == SQLite}}, nil
}

func (d database) IsSQLite() bool { return d.db.SQLite }

// Pool returns the connection pool, by which stores that share it are recognized.
func (d database) Pool() any { return d.db.DB }

func (d database) Connections() (inUse, limit int) {
	stats := d.db.Stats()
	return stats.InUse, stats.MaxOpenConnections
}

// Do runs f in a transaction, and commits if f succeeds. It may call f again in a new transaction, for example if
// SQLite is busy. If f fails with sql.ErrTxDone because it has committed or rolled back the transaction itself, Do
// returns table.ErrEnded.
func (d database) Do(ctx context.Context, f func(*sql.Tx) error) error {
	return d.db.Do(ctx, 0, func(tx *sql.Tx) error {
		err := f(tx)
		if !errors.Is(err, sql.ErrTxDone) {
			return err
		}

		// ErrTxDone may mean that f has ended our transaction itself, or it may be about another transaction that f
		// used. To find out, roll back, which we must do anyway: that returns ErrTxDone only if ours has already ended.
		// Canceling ctx also ends a transaction, so do not blame f in that case.
		failure := tx.Rollback()
		if errors.Is(failure, sql.ErrTxDone) && ctx.Err() == nil {
			return sqltx.NotBusy{Err: table.ErrEnded}
		}
		return err
	})
}

func (d database) Read(ctx context.Context, f func(sqltx.Querier) error) error {
	return d.db.Read(ctx, 0, f)
}

func (database) Exec(ctx context.Context, tx *sql.Tx, statement string, args ...any) error {
	_, err := tx.ExecContext(ctx, statement, args...)
	return err
}

func (database) QueryRow(ctx context.Context, tx *sql.Tx, query string, args []any, into ...any) error {
	return tx.QueryRowContext(ctx, query, args...).Scan(into...)
}
