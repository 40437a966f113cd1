package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// storeKind is a store together with the way in which handlers use it.
type storeKind string

const (
	viaSQL    storeKind = "sqlstore"
	viaPgx    storeKind = "pgxstore"
	viaQueue  storeKind = "pgxstore with Queue"
	viaSQLite storeKind = "sqlstore on SQLite"
)

var (
	bothStores = []storeKind{viaSQL, viaQueue}
	allDrivers = []storeKind{viaSQL, viaPgx, viaQueue}
	onPostgres = testenv.ByLane(bothStores, allDrivers)
	everywhere = append([]storeKind{viaSQLite}, onPostgres...)
)

// txn is a transaction of any kind of store.
type txn interface {
	// exec runs a statement and waits for the result.
	exec(ctx context.Context, statement string, args ...any) error
	// write queues a statement with viaQueue, and is exec otherwise.
	write(ctx context.Context, statement string, args ...any) error
	// insert adds rows in one statement, which is COPY with pgx.
	insert(ctx context.Context, table string, columns []string, rows [][]any) error
	// end calls the method Commit or Rollback.
	end(ctx context.Context, commit bool) error
}

type (
	handler      = listener.TxHandler[txn]
	batchHandler = listener.TxBatchHandler[txn]
)

// anyStore is a store of any kind, with its own pool of connections.
type anyStore interface {
	// plain returns the store for listener.New.
	plain() listener.Store
	newTx(*eventstore.Client, listener.Config, handler) (*listener.Listener, error)
	newTxBatch(*eventstore.Client, listener.Config, batchHandler) (*listener.Listener, error)
	reset(ctx context.Context, l *listener.Listener, deleteData func(context.Context, txn) error) error
	repair(ctx context.Context, l *listener.Listener, rows listener.Rows[txn], streams ...string) error
	verify(ctx context.Context, l *listener.Listener, rows listener.Rows[txn]) iter.Seq2[listener.Difference, error]
	// exec runs a statement on the pool.
	exec(ctx context.Context, statement string, args ...any) error
	// plant adds a bug to the store.
	plant(bug)
	close()
}

// open opens a store in the table checkpoints, which must exist.
func (k storeKind) open(ctx context.Context, source string) (anyStore, error) {
	switch k {
	case viaSQL:
		return openSQL(ctx, database{sqlstore.Postgres, "pgx", source})
	case viaSQLite:
		return openSQL(ctx, database{sqlstore.SQLite, "sqlite", source})
	default:
		return openPgx(ctx, source, k == viaQueue)
	}
}

// leasingStore is what both stores implement.
type leasingStore[T any] interface {
	listener.TxStore[T]
	listener.Leaser
}

// storeOf implements the methods of anyStore that do not depend on the driver.
type storeOf[T any] struct {
	store leasingStore[T]
	wrap  func(T) txn
}

func (s *storeOf[T]) plain() listener.Store { return s.store }

func (s *storeOf[T]) plant(b bug) { s.store = newBuggyStore(s.store, b) }

func (s *storeOf[T]) newTx(c *eventstore.Client, cfg listener.Config, h handler) (*listener.Listener, error) {
	return listener.NewTx(c, cfg, s.store, func(ctx context.Context, tx T, e eventstore.ResolvedEvent) error {
		return h(ctx, s.wrap(tx), e)
	})
}

func (s *storeOf[T]) newTxBatch(c *eventstore.Client, cfg listener.Config, h batchHandler) (*listener.Listener, error) {
	return listener.NewTxBatch(c, cfg, s.store, func(ctx context.Context, tx T, batch []eventstore.ResolvedEvent) error {
		return h(ctx, s.wrap(tx), batch)
	})
}

func (s *storeOf[T]) reset(ctx context.Context, l *listener.Listener, deleteData func(context.Context, txn) error) error {
	return listener.Reset(ctx, l, func(ctx context.Context, tx T) error { return deleteData(ctx, s.wrap(tx)) })
}

func (s *storeOf[T]) repair(ctx context.Context, l *listener.Listener, rows listener.Rows[txn], streams ...string) error {
	return listener.Repair(ctx, l, s.rowsOf(rows), streams...)
}

func (s *storeOf[T]) verify(ctx context.Context, l *listener.Listener, rows listener.Rows[txn]) iter.Seq2[listener.Difference, error] {
	return listener.Verify(ctx, l, s.rowsOf(rows))
}

func (s *storeOf[T]) rowsOf(rows listener.Rows[txn]) listener.Rows[T] {
	return listener.Rows[T]{
		Read: func(ctx context.Context, tx T, stream string) (string, error) {
			return rows.Read(ctx, s.wrap(tx), stream)
		},
		Delete: func(ctx context.Context, tx T, stream string) error { return rows.Delete(ctx, s.wrap(tx), stream) },
	}
}

type sqlStore struct {
	storeOf[*sql.Tx]
	db *sql.DB
}

func openSQL(ctx context.Context, d database) (anyStore, error) {
	db, err := sql.Open(d.driver, d.source)
	if err != nil {
		return nil, err
	}
	s, err := sqlstore.New(ctx, db, d.dialect, "checkpoints")
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &sqlStore{storeOf[*sql.Tx]{s, func(tx *sql.Tx) txn { return sqlTxn{tx} }}, db}, nil
}

func (s *sqlStore) exec(ctx context.Context, statement string, args ...any) error {
	_, err := s.db.ExecContext(ctx, statement, args...)
	return err
}

func (s *sqlStore) close() { _ = s.db.Close() } // fails for a connection that a fault has cut

type sqlTxn struct{ tx *sql.Tx }

func (t sqlTxn) exec(ctx context.Context, statement string, args ...any) error {
	_, err := t.tx.ExecContext(ctx, statement, args...)
	return err
}

func (t sqlTxn) write(ctx context.Context, statement string, args ...any) error {
	return t.exec(ctx, statement, args...)
}

func (t sqlTxn) insert(ctx context.Context, table string, columns []string, rows [][]any) error {
	var tuples []string
	var args []any
	for _, row := range rows {
		var parameters []string
		for _, value := range row {
			args = append(args, value)
			parameters = append(parameters, fmt.Sprint("$", len(args)))
		}
		tuples = append(tuples, "("+strings.Join(parameters, ", ")+")")
	}
	return t.exec(ctx, fmt.Sprintf("INSERT INTO %s (%s) VALUES %s", table, strings.Join(columns, ", "), strings.Join(tuples, ", ")), args...)
}

func (t sqlTxn) end(_ context.Context, commit bool) error {
	if commit {
		return t.tx.Commit()
	}
	return t.tx.Rollback()
}

type pgxStore struct {
	storeOf[*pgxstore.Tx]
	pool *pgxpool.Pool
}

func openPgx(ctx context.Context, source string, queues bool) (anyStore, error) {
	pool, err := pgxpool.New(ctx, source)
	if err != nil {
		return nil, err
	}
	s, err := pgxstore.New(ctx, pool, "checkpoints")
	if err != nil {
		pool.Close()
		return nil, err
	}
	return &pgxStore{storeOf[*pgxstore.Tx]{s, func(tx *pgxstore.Tx) txn { return pgxTxn{tx, queues} }}, pool}, nil
}

func (s *pgxStore) exec(ctx context.Context, statement string, args ...any) error {
	_, err := s.pool.Exec(ctx, statement, args...)
	return err
}

func (s *pgxStore) close() { s.pool.Close() }

type pgxTxn struct {
	tx     *pgxstore.Tx
	queues bool
}

func (t pgxTxn) exec(ctx context.Context, statement string, args ...any) error {
	_, err := t.tx.Exec(ctx, statement, args...)
	return err
}

func (t pgxTxn) write(ctx context.Context, statement string, args ...any) error {
	if !t.queues {
		return t.exec(ctx, statement, args...)
	}
	t.tx.Queue(statement, args...)
	return nil
}

func (t pgxTxn) insert(ctx context.Context, table string, columns []string, rows [][]any) error {
	_, err := t.tx.CopyFrom(ctx, pgx.Identifier{table}, columns, pgx.CopyFromRows(rows))
	return err
}

func (t pgxTxn) end(ctx context.Context, commit bool) error {
	if commit {
		return t.tx.Commit(ctx)
	}
	return t.tx.Rollback(ctx)
}
