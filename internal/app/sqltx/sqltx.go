// Package sqltx runs transactions in PostgreSQL and SQLite, also behind a pooler such as PgBouncer. Package sqlstore
// describes for users what the databases and poolers do.
package sqltx

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/internal/app/sqlerr"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// DB is a database in which Do runs transactions.
type DB struct {
	*sql.DB
	SQLite bool // otherwise it is PostgreSQL
}

const (
	// IdleLimit is how long a transaction that does no work between its statements may be idle. After that PostgreSQL
	// aborts it, on the assumption that the client's machine has failed. Otherwise it would hold its locks for hours.
	IdleLimit = 10 * time.Second
	// retryDelay is the pause before a transaction is retried.
	retryDelay = 5 * time.Millisecond
	// commitTimeout is how long SQLite waits for readers when it commits.
	commitTimeout = 5 * time.Second
	// maxLost limits how many broken pool connections are skipped when a transaction starts.
	maxLost = 100
	// maxMisplaced limits the retries when a pooler such as PgBouncer mixes up connections' prepared statements.
	maxMisplaced = 10
)

// ErrCommitLost means that the outcome of a COMMIT is unknown: the connection was lost, the context was done, or the
// database itself does not know. The transaction may have been committed.
var ErrCommitLost = errors.New("no reply to COMMIT")

// ErrConnectionLost means that a transaction has lost its connection before the commit.
var ErrConnectionLost = errors.New("the connection to the database is lost")

// ErrNoConnection means that a transaction could not begin, which may also happen when it is repeated.
var ErrNoConnection = errors.New("no connection to the database")

// WithDialectAdvice adds a hint that the SQL dialect may be wrong, unless the error clearly has another cause. Use it
// for the first statement that is sent to a database.
func WithDialectAdvice(err error, dialect any) error {
	const syntaxError = "42601" // PostgreSQL's reply to statements written for SQLite
	state := sqlerr.State(err)
	isUnderstood := state != "" && state != syntaxError
	if isUnderstood || isUnanswered(err) {
		return err
	}
	return fmt.Errorf("check that the database matches the dialect %v: %w", dialect, err)
}

// isUnanswered reports whether an error comes from the connection or a context, and not from the database.
func isUnanswered(err error) bool {
	causes := []error{
		ErrNoConnection, ErrConnectionLost, ErrCommitLost, driver.ErrBadConn, io.EOF, io.ErrUnexpectedEOF, context.Canceled,
	}
	return errors.As(err, new(net.Error)) || slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// ErrSilent is the cause of a context that is done because the database took too long.
var ErrSilent = errors.New("the database has not answered")

// NotBusy keeps Do from retrying an error that looks like SQLite's "database is locked". The function passed to Do
// wraps an error in it if the error comes from another database.
type NotBusy struct{ Err error }

// Error returns the text of the error.
func (e NotBusy) Error() string { return e.Err.Error() }

// Unwrap returns the error.
func (e NotBusy) Unwrap() error { return e.Err }

// Do calls f in a transaction and commits it. Unless limit is 0, PostgreSQL aborts a transaction that is idle for
// longer. The isolation level is READ COMMITTED, whatever the database's default is: transactions that lock the same
// row run one after the other only if each statement sees the committed data.
//
// Do retries the transaction while SQLite is busy. It retries once if a prepared statement may be outdated, and several
// times if a prepared statement is missing or exists already.
//
// By default, pgx prepares each statement only once per connection. Behind a pooler, pgx and PostgreSQL can then
// disagree about which statements exist. So the retry uses a new connection to the pooler, and makes PostgreSQL forget
// its statements. The pool of database/sql can still hold other old connections.
func (db DB) Do(ctx context.Context, limit time.Duration, f func(tx *sql.Tx) error) error {
	return db.repeat(ctx, func(reset bool) error { return db.once(ctx, limit, reset, f) })
}

// repeat retries an attempt while SQLite is busy, or after a PostgreSQL error about prepared statements.
func (db DB) repeat(ctx context.Context, attempt func(reset bool) error) error {
	for resets := 0; ; {
		err := attempt(resets > 0) // after an error about prepared statements, have the server discard them
		switch {
		case db.isBusy(err):
		case db.SQLite:
			return err
		case sqlerr.IsMisplaced(err) && resets < maxMisplaced:
			resets++
		case sqlerr.MayBeOutdated(err) && resets == 0:
			resets++
		default:
			return err
		}
		if ctxErr := pause.For(ctx, retryDelay); ctxErr != nil {
			return fmt.Errorf("%w: %w", ctxErr, err)
		}
	}
}

// Querier is a transaction or a connection.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// Read calls f to run queries, and retries as Do does. PostgreSQL runs them in a transaction.
func (db DB) Read(ctx context.Context, limit time.Duration, f func(q Querier) error) error {
	if !db.SQLite {
		// Even a read needs a transaction. Without one, a pooler such as PgBouncer could prepare a parameterized query
		// on one connection and execute it on another.
		return db.Do(ctx, limit, func(tx *sql.Tx) error { return f(tx) })
	}

	// Avoid a transaction in SQLite: if the DSN has _txlock=immediate, beginning one takes the write lock. Asking for a
	// read-only transaction does not help, because some drivers ignore that option and others reject it.
	return db.repeat(ctx, func(bool) error {
		t, err := untilConnected(func() (*transaction, error) { return db.connect(ctx) })
		if err != nil {
			return err
		}
		defer t.close(ctx, nil)
		return f(t.conn)
	})
}

// isBusy reports whether SQLite has returned an error instead of waiting for a lock. The drivers have no common error
// for this.
func (db DB) isBusy(err error) bool {
	return db.SQLite && !errors.As(err, new(NotBusy)) &&
		sqlerr.Mentions(err, "database is locked", "table is locked", "schema is locked", "SQLITE_BUSY")
}

// once makes a single attempt to run f in a transaction and commit it.
func (db DB) once(ctx context.Context, limit time.Duration, reset bool, f func(tx *sql.Tx) error) (err error) {
	t, err := untilConnected(func() (*transaction, error) { return db.begin(ctx, limit, reset) })
	if err != nil {
		return err
	}
	defer func() { t.close(ctx, err) }()

	err = f(t.Tx)
	if err == nil {
		return t.commit(ctx)
	}

	failure := t.Rollback()
	if failure != nil && !errors.Is(failure, sql.ErrTxDone) && !db.SQLite {
		return fmt.Errorf("%w: %w", ErrConnectionLost, err)
	}
	return err
}

// transaction is an SQL transaction together with the connection reserved for it.
type transaction struct {
	*sql.Tx
	db      DB
	conn    *sql.Conn
	timeout int  // SQLite's original busy_timeout in milliseconds, which close restores
	isReset bool // PostgreSQL was told to forget the prepared statements of the connection
}

// untilConnected retries while the pool hands out broken connections, for example after a database restart.
// database/sql usually does this itself, but not for the methods of sql.Conn.
func untilConnected(try func() (*transaction, error)) (*transaction, error) {
	for lost := 0; ; lost++ {
		t, err := try()
		if !errors.Is(err, driver.ErrBadConn) || lost == maxLost {
			return t, err
		}
	}
}

// connect reserves a connection for a transaction, without sending BEGIN. The caller must close the result.
func (db DB) connect(ctx context.Context) (*transaction, error) {
	conn, err := db.Conn(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoConnection, err)
	}

	t := &transaction{db: db, conn: conn}
	if db.SQLite {
		// SQLite ignores ctx while it waits for a lock. So turn its waiting off, and let the caller retry instead.
		err = conn.QueryRowContext(ctx, `PRAGMA busy_timeout`).Scan(&t.timeout)
		if err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		t.setBusyTimeout(ctx, 0)
	}
	return t, nil
}

// begin starts a transaction, which the caller must close. If reset is true, it also makes PostgreSQL forget the
// connection's prepared statements.
func (db DB) begin(ctx context.Context, limit time.Duration, reset bool) (*transaction, error) {
	t, err := db.connect(ctx)
	if err != nil {
		return nil, err
	}
	t.isReset = reset

	isolation := sql.LevelReadCommitted
	if db.SQLite {
		isolation = sql.LevelDefault
	}
	t.Tx, err = t.conn.BeginTx(ctx, &sql.TxOptions{Isolation: isolation})
	if err != nil && ctx.Err() != nil { // a driver can report a cancellation although BEGIN has run
		t.rollBackInSQLite(ctx)
	}

	if err == nil && reset {
		_, err = t.ExecContext(ctx, `DEALLOCATE ALL`)
	}
	if err == nil && !db.SQLite && limit > 0 {
		_, err = t.ExecContext(ctx, `SELECT set_config('idle_in_transaction_session_timeout', $1, true)`,
			fmt.Sprint(limit.Milliseconds()))
	}
	if err != nil {
		t.close(ctx, err)
		return nil, err
	}
	return t, nil
}

// setBusyTimeout sets how long SQLite waits for locks.
func (t *transaction) setBusyTimeout(ctx context.Context, milliseconds int) {
	if t.db.SQLite {
		// The error can be ignored, because whatever makes this fail also fails the next statement.
		_, _ = t.conn.ExecContext(context.WithoutCancel(ctx), fmt.Sprintf(`PRAGMA busy_timeout = %d`, milliseconds))
	}
}

// close rolls the transaction back unless it was committed, and releases its connection. err is the error that the
// transaction failed with, if any.
func (t *transaction) close(ctx context.Context, err error) {
	if t.Tx != nil {
		_ = t.Rollback()
	}

	// Discard the connection if the application's next query on it could fail. The driver's cache of prepared
	// statements may be wrong, or the server may have become a read-only standby.
	if t.isReset || sqlerr.IsMisplaced(err) || sqlerr.MayBeOutdated(err) || sqlerr.IsReadOnly(err) {
		_ = t.conn.Raw(func(conn any) error {
			closePgx(ctx, conn)
			return driver.ErrBadConn
		})
	}

	t.setBusyTimeout(ctx, t.timeout)
	_ = t.conn.Close()
}

// closePgx closes the *pgx.Conn inside a driver's connection, if there is one. When a sql.DB is built on a
// pgxpool.Pool, a discarded connection would otherwise return to that pool and be handed out again.
func closePgx(ctx context.Context, conn any) {
	getter := reflect.ValueOf(conn).MethodByName("Conn") // a type assertion would require importing pgx
	if !getter.IsValid() || getter.Type().String() != "func() *pgx.Conn" {
		return
	}

	inner, ok := reflect.TypeAssert[interface {
		Close(ctx context.Context) error
	}](getter.Call(nil)[0])
	if ok {
		_ = inner.Close(ctx)
	}
}

// commit commits the transaction. SQLite first waits until nobody reads, unless the database has a write-ahead log.
func (t *transaction) commit(ctx context.Context) error {
	wait := commitTimeout
	if end, ok := ctx.Deadline(); ok {
		wait = max(0, min(wait, time.Until(end)))
	}
	t.setBusyTimeout(ctx, int(wait.Milliseconds()))

	if err := ctx.Err(); err != nil {
		return err // COMMIT was not sent
	}
	err := t.Commit()
	if err == nil && ctx.Err() != nil && !t.db.SQLite {
		// The driver may have canceled the wait for a synchronous standby, which PostgreSQL reports as a success.
		return fmt.Errorf("%w: %w", ErrCommitLost, ctx.Err())
	}
	if err == nil {
		return nil
	}

	t.rollBackInSQLite(ctx)
	if !t.db.SQLite && !isRejected(err) {
		return fmt.Errorf("%w: %w", ErrCommitLost, err)
	}
	return err
}

// rollBackInSQLite rolls back an SQLite transaction that database/sql believes to be over. SQLite and some drivers
// leave it open after a rejected COMMIT. The application's next write on this connection would join it, appear to
// succeed, and never be stored.
func (t *transaction) rollBackInSQLite(ctx context.Context) {
	if t.db.SQLite {
		_, _ = t.conn.ExecContext(context.WithoutCancel(ctx), `ROLLBACK`) // fails if the driver has already rolled back
	}
}

// isRejected reports whether an error from Commit proves that the transaction was rolled back.
func isRejected(err error) bool {
	const completionUnknown = "40003"
	state := sqlerr.State(err)
	// The outcome is also unknown after a connection failure (class 08), or a shutdown or cancellation (class 57).
	isUnknown := state == "" || state == completionUnknown || strings.HasPrefix(state, "08") || strings.HasPrefix(state, "57")
	return errors.Is(err, sql.ErrTxDone) || !isUnknown
}
