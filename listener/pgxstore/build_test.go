package pgxstore_test

import (
	"context"
	"database/sql/driver"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// requestCounter counts the requests to the database that have a text, and the queries that a tracer sees end.
type requestCounter struct {
	net.Conn
	writes, traced *atomic.Int32
}

func (c requestCounter) Write(data []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(data)
}

func (requestCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (c requestCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {
	c.traced.Add(1)
}

func TestAQueryTakesOneRoundTrip(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.write("book-1", Shelved{"Emma"})
	l.run(books(1, booksDDL))

	for _, mode := range []string{"cache_statement", "cache_describe", "simple_protocol"} {
		counter := requestCounter{writes: new(atomic.Int32), traced: new(atomic.Int32)}
		config, err := pgxpool.ParseConfig(l.source + " pool_max_conns=1 default_query_exec_mode=" + mode)
		require.NoError(t, err)
		config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
		config.ConnConfig.Tracer = counter
		config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			return requestCounter{conn, counter.writes, nil}, err
		}
		counted := *l
		counted.pool, err = pgxpool.NewWithConfig(l.ctx, config)
		require.NoError(t, err)
		t.Cleanup(counted.pool.Close)

		b := counted.open(books(1, booksDDL), listener.Config{})
		l.texts(b, allBooks)
		counter.writes.Store(0)
		counter.traced.Store(0)
		for range 20 {
			require.Equal(t, []string{"Emma"}, l.texts(b, `SELECT title FROM books WHERE id = @id`, pgx.NamedArgs{"id": "1"}), mode)
		}

		// The first query asks for its types. After 15 s, another request marks the build as used.
		require.InDelta(t, 21, counter.writes.Load(), 1, mode)
		require.InDelta(t, 20, counter.traced.Load(), 1, mode)
	}
}

type panickingValue struct{}

func (panickingValue) Value() (driver.Value, error) { panic("no value") }

func TestAQueryLeavesItsConnectionAsItWas(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.write("book-1", Shelved{"Emma"})
	l.run(books(1, booksDDL))
	one := l.with("pool_max_conns=1")
	b := one.open(books(1, booksDDL), listener.Config{})

	for sql, want := range map[string]string{`DELETE FROM books`: "read-only", `SELECT 1 / loans FROM books`: "by zero", `SELEC`: "syntax"} {
		for range 2 {
			require.ErrorContains(t, errorOf(b.Exec(l.ctx, sql)), want)
		}
	}
	require.ErrorIs(t, b.QueryRow(l.ctx, `SELECT FROM books WHERE id = $1`, "2").Scan(), pgx.ErrNoRows)
	require.Error(t, b.QueryRow(l.ctx, `SELECT $1::int`, struct{}{}).Scan(new(int)))
	require.Error(t, b.QueryRow(l.ctx, allBooks).Scan(new(int)))
	require.Panics(t, func() { _ = b.QueryRow(l.ctx, `SELECT $1::text`, panickingValue{}).Scan(new(string)) })
	require.Equal(t, []string{"a"}, l.texts(b, `SELECT @a::text`, pgx.NamedArgs{"a": "a"}, pgx.QueryExecModeSimpleProtocol))

	soon, cancel := context.WithTimeout(l.ctx, 100*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, errorOf(b.Exec(soon, `SELECT pg_sleep(1)`)), context.DeadlineExceeded)

	l.texts(b, allBooks)
	one.exec(`DEALLOCATE ALL`) // as if a pooler had given it another session
	require.Equal(t, []string{"Emma 0"}, l.texts(b, allBooks))
	require.Equal(t, []string{l.schema + " off"},
		l.texts(one.pool, `SELECT current_setting('search_path') || ' ' || current_setting('transaction_read_only')`))
}

func TestAConnectionKeepsABoundedNumberOfQueries(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.run(books(1, booksDDL))
	one := l.with("pool_max_conns=1")
	b := one.open(books(1, booksDDL), listener.Config{})

	for n := range 1100 {
		require.Equal(t, []string{fmt.Sprint(n % 1050)}, l.texts(b, fmt.Sprintf(`SELECT '%d'`, n%1050)))
	}
	require.Equal(t, []string{"500"}, l.texts(one.pool, `SELECT count(*)::text FROM pg_prepared_statements WHERE name LIKE 'eventstore_query%'`))
}

func TestAQueryGetsTheTypesOfItsOwnBuild(t *testing.T) {
	t.Parallel()
	l := newLibrary(t).with("pool_max_conns=1")
	l.exec(`CREATE TABLE rooms (a int)`)

	for column, want := range map[string]any{"int": int32(3), "float8": 2.75} {
		b, stop := l.run(books(1, booksDDL+`CREATE TABLE fees (cents `+column+`); INSERT INTO fees VALUES (2.75)`))
		var got any
		require.NoError(t, b.QueryRow(l.ctx, `TABLE"fees"`).Scan(&got))
		require.Equal(t, want, got)

		// A table outside the build can change under a known query, which then fails once, as with pgx.
		require.NoError(t, errorOf(b.Exec(l.ctx, `TABLE rooms`)))
		l.exec(`ALTER TABLE rooms ADD of_` + column + ` text`)
		_, _ = b.Exec(l.ctx, `TABLE rooms`)
		require.NoError(t, errorOf(b.Exec(l.ctx, `TABLE rooms`)))
		stop()
	}
}

func TestAJoinWaitsForTheWritesOfEachModel(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	shelf, _ := l.run(books(1, booksDDL))
	readers, _ := l.run(pgxstore.NewModel("readers", 1, `CREATE TABLE readers (id text)`).From(bookEvents, "reader").
		On(func(_ context.Context, tx *pgxstore.Tx, e typed.Event[any]) error {
			tx.Queue(`INSERT INTO readers SELECT $1 FROM pg_sleep(0.2)`, e.StreamKey())
			return nil
		}))
	const joined = `SELECT readers.id || ' ' || title FROM readers, books`
	require.Empty(t, l.texts(shelf.Join(readers), joined))

	book, reader, other := l.write("book-1", Shelved{"Emma"}), l.write("reader-ann", Borrowed{}), l.write("room-1", Lost{})
	require.Equal(t, []string{"ann Emma"}, l.texts(shelf.After(book, other, eventsrc.Token{}).Join(readers.After(reader), shelf), joined))

	_, err := shelf.Join(l.open(books(2, booksDDL), listener.Config{})).Exec(l.ctx, allBooks)
	require.ErrorContains(t, err, `both have a table "books"`)
	_, err = readers.Join(l.with("").open(books(1, booksDDL), listener.Config{})).Exec(l.ctx, allBooks)
	require.ErrorContains(t, err, "different pools")
}

func TestAQueryDoesNotWaitForAClosedClient(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.write("book-1", Shelved{"Emma"})
	b := l.open(books(1, booksDDL), listener.Config{})

	require.NoError(t, l.client.Close())
	require.ErrorIs(t, errorOf(b.Exec(l.ctx, allBooks)), eventstore.ErrClosed)
}

func TestAReadReplicaServesWhatItHas(t *testing.T) {
	t.Parallel()
	primary := postgres.Run(t)
	l := newLibraryOn(t, primary)
	l.write("book-1", Shelved{"Emma"})
	b, _ := l.run(books(1, booksDDL))
	l.texts(b, allBooks)

	stalled, err := primary.Replica()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, stalled.Stop()) })
	replica := l.with(stalled.Source("postgres"))
	onReplica := replica.open(books(1, booksDDL), listener.Config{})
	require.Equal(t, []string{"Emma 0"}, l.texts(onReplica, allBooks))

	token := l.write("book-2", Shelved{"Ulysses"})
	require.Len(t, l.texts(b.After(token), allBooks), 2)
	l.requireWaits(onReplica.After(token))

	soon, cancel := context.WithTimeout(l.ctx, time.Second)
	defer cancel()
	_, err = books(2, booksDDL).Open(soon, l.client, replica.pool, listener.Config{})
	require.ErrorIs(t, err, context.DeadlineExceeded)
}
