package pgxstore_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// The models of these tests list the books of a library.

type (
	Shelved  struct{ Title string }
	Borrowed struct{}
	Lost     struct{}
	Renewed  struct{} // only the later release knows it
)

var (
	bookEvents  = typed.NewRegistry[any](typed.JSON[Shelved]("shelved"), typed.JSON[Borrowed]("borrowed"), typed.JSON[Lost]("lost"))
	laterEvents = typed.NewRegistry[any](typed.JSON[Shelved]("shelved"), typed.JSON[Borrowed]("borrowed"), typed.JSON[Lost]("lost"),
		typed.JSON[Renewed]("renewed"))
)

const (
	booksDDL = `CREATE TABLE books (id text PRIMARY KEY, title text, loans int DEFAULT 0);`
	allBooks = `SELECT title || ' ' || loans FROM books ORDER BY id`
)

func shelve(_ context.Context, tx *pgxstore.Tx, e typed.Event[Shelved]) error {
	tx.Queue(`INSERT INTO books (id, title) VALUES ($1, $2)`, e.StreamKey(), e.Value.Title)
	return nil
}

func countLoan[T any](_ context.Context, tx *pgxstore.Tx, e typed.Event[T]) error {
	tx.QueueOne(`UPDATE books SET loans = loans + 1 WHERE id = $1`, e.StreamKey())
	return nil
}

func books(version int, ddl string) *pgxstore.Model {
	return pgxstore.NewModel("books", version, ddl).From(bookEvents, "book").On(shelve)
}

// library is an event store, and a schema for the catalog of one test.
type library struct {
	*testing.T
	ctx    context.Context //nolint:containedctx // ends a test that hangs
	schema string
	source string
	pool   *pgxpool.Pool
	server *eventstoretest.Server
	client *eventstore.Client
}

func newLibrary(t *testing.T) *library {
	t.Helper()
	postgres.Need(t)
	require.NoError(t, startShared())
	return newLibraryOn(t, shared)
}

func newLibraryOn(t *testing.T, db *postgres.Server) *library {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)

	l := &library{T: t, ctx: ctx, schema: fmt.Sprint("test", schemas.Add(1))}
	l.source = db.Source("postgres") + " options=-csearch_path=" + l.schema
	l.pool = openPool(t, l.source)
	l.exec(`CREATE SCHEMA ` + l.schema)
	l.server = eventstoretest.Run(t, eventstoretest.Dev())
	l.client = l.server.Client(t)
	return l
}

// with returns the same library on a new pool, whose connection string has further settings.
func (l *library) with(settings string) *library {
	other := *l
	other.pool = openPool(l.T, l.source+" "+settings)
	return &other
}

func (l *library) exec(sql string, args ...any) {
	l.Helper()
	_, err := l.pool.Exec(l.ctx, sql, args...)
	require.NoError(l, err)
}

func (l *library) write(stream string, events ...any) eventsrc.Token {
	l.Helper()
	written, err := l.client.Append(l.ctx, stream, eventstore.Any, laterEvents.Encode(events...))
	require.NoError(l, err)
	return eventsrc.Token{Stream: stream, Sequence: int64(written.Last)}
}

func (l *library) open(m *pgxstore.Model, cfg listener.Config) *pgxstore.Build {
	l.Helper()
	b, err := m.Open(l.ctx, l.client, l.pool, cfg)
	require.NoError(l, err)
	return b
}

func (l *library) schemaOf(m *pgxstore.Model) string {
	l.Helper()
	return l.open(m, listener.Config{}).Listener.Name()
}

// start runs the listener of a build until the test ends or stop is called.
func (l *library) start(b *pgxstore.Build) (stop func()) {
	ctx, cancel := context.WithCancel(l.ctx)
	ended := make(chan error, 1)
	go func() { ended <- b.Listener.Run(ctx) }()

	stop = sync.OnceFunc(func() {
		cancel()
		assert.NoError(l, <-ended)
	})
	l.Cleanup(stop)
	return stop
}

func (l *library) run(m *pgxstore.Model) (_ *pgxstore.Build, stop func()) {
	l.Helper()
	b := l.open(m, listener.Config{})
	return b, l.start(b)
}

// sqlcDB is the interface that sqlc generates.
type sqlcDB interface {
	Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
	Query(context.Context, string, ...any) (pgx.Rows, error)
	QueryRow(context.Context, string, ...any) pgx.Row
}

// texts returns the results of a query with one column.
func (l *library) texts(db sqlcDB, sql string, args ...any) []string {
	l.Helper()
	rows, _ := db.Query(l.ctx, sql, args...) // the rows have the error too
	texts, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(l, err)
	return texts
}

// requireWaits checks that a build does not answer.
func (l *library) requireWaits(b *pgxstore.Build) {
	l.Helper()
	ctx, cancel := context.WithTimeout(l.ctx, 200*time.Millisecond)
	defer cancel()
	require.ErrorIs(l, errorOf(b.Exec(ctx, `SELECT 1`)), context.DeadlineExceeded)
}

func (l *library) eventually(condition func() bool) {
	l.Helper()
	require.Eventually(l, condition, time.Minute, 10*time.Millisecond)
}
