package sqltest

import (
	"bytes"
	"context"
	"database/sql"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// followAll runs a listener that adds a row for each event, and gives up an event at its first failure. It stops the
// listener after the last event, and requires that each event has its row.
func followAll(t *testing.T, d database, events int, during func(*sql.Tx, eventstore.ResolvedEvent)) *listener.Listener {
	t.Helper()
	client := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)
	all := make([]eventstore.EventData, events)
	for i := range all {
		all[i].Type = "moved"
	}
	_, err := client.Append(t.Context(), "s", eventstore.NoStream, all)
	require.NoError(t, err)
	db := d.open(t)
	insert := `INSERT INTO effects VALUES (?)`
	if d.dialect == sqlstore.Postgres {
		insert = `INSERT INTO effects VALUES ($1)`
	}
	_, err = db.ExecContext(t.Context(), `CREATE TABLE effects (n BIGINT NOT NULL)`)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	var l *listener.Listener
	l, err = listener.NewTx(client, listener.Config{
		Name: "l", Stream: "s", SaveEvery: 5, OnFailure: listener.RetryThenSkip(1), OnCaughtUp: func(context.Context) { l.Stop() },
		Backoff: func() backoff.BackOff { return backoff.NewConstantBackOff(10 * time.Millisecond) },
	}, d.store(t), func(ctx context.Context, tx *sql.Tx, e eventstore.ResolvedEvent) error {
		during(tx, e)
		_, err := tx.ExecContext(ctx, insert, e.Event.Number)
		return err
	})
	require.NoError(t, err)
	require.NoError(t, l.Run(ctx))
	tx, err := db.BeginTx(t.Context(), nil) // the database can be behind a pooler
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback()) }()
	var rows, different int
	require.NoError(t, tx.QueryRowContext(t.Context(), `SELECT count(*), count(DISTINCT n) FROM effects`).Scan(&rows, &different))
	require.Equal(t, []int{events, events}, []int{rows, different}, "%v", l.Status().LastError)
	require.Zero(t, l.Status().GivenUp)
	return l
}

// The database ends connections in the middle of a transaction, as it does when it is restarted.
func TestLostConnectionsAreNoFailuresOfEvents(t *testing.T) {
	d := postgres(t)
	admin := d.open(t)
	ended := 0
	followAll(t, d, 30, func(tx *sql.Tx, e eventstore.ResolvedEvent) {
		if e.Event.Number%10 != 3 || ended > int(e.Event.Number) {
			return
		}
		ended += 10
		var id int
		require.NoError(t, tx.QueryRowContext(t.Context(), `SELECT pg_backend_pid()`).Scan(&id))
		_, err := admin.ExecContext(t.Context(), `SELECT pg_terminate_backend($1)`, id)
		require.NoError(t, err)
	})
	require.Equal(t, 30, ended)
}

// sql.Open without settings: SQLite does not wait for readers, and has no write-ahead log. A report reads nearly all
// the time.
func TestReadersAreNoFailuresOfEvents(t *testing.T) {
	t.Parallel()
	d := sqlite(t, "busy_timeout(0)")
	reader := d.open(t)
	_, err := reader.ExecContext(t.Context(), `CREATE TABLE balances AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50) SELECT i FROM n`)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var reading sync.WaitGroup
	report := func() {
		for ctx.Err() == nil {
			rows, err := reader.QueryContext(ctx, `SELECT i FROM balances`)
			if err != nil {
				continue // the listener commits
			}
			for i := 0; rows.Next(); i++ {
				if i%10 == 0 {
					time.Sleep(2 * time.Millisecond) // a slow report
				}
			}
			_ = rows.Close()
			_ = rows.Err()
		}
	}
	calls := 0
	followAll(t, d, 60, func(*sql.Tx, eventstore.ResolvedEvent) {
		if calls++; calls == 1 {
			reading.Go(report)
		}
		if calls == 60 {
			stop()
		}
	})
	stop()
	reading.Wait()
	require.Less(t, calls, 120, "a transaction waits for readers instead of being repeated")
}

// A deferred constraint is checked by the commit. The error is a failure of the handler, and not of the store.
func TestBrokenConstraintsAreFailuresOfTheHandler(t *testing.T) {
	brokenConstraint(t, sqlite(t, append([]string{"foreign_keys(on)"}, usual...)...))
}

func TestBrokenConstraintsAreFailuresOfTheHandlerPostgres(t *testing.T) {
	brokenConstraint(t, postgres(t))
}

func brokenConstraint(t *testing.T, d database) {
	t.Helper()
	db := d.open(t)
	s := d.storeOn(t, db)
	_, err := db.ExecContext(t.Context(), `CREATE TABLE accounts (id INTEGER PRIMARY KEY)`)
	require.NoError(t, err)
	_, err = db.ExecContext(t.Context(), `CREATE TABLE moves (account INTEGER REFERENCES accounts (id) DEFERRABLE INITIALLY DEFERRED)`)
	require.NoError(t, err)
	err = s.InTx(t.Context(), "a", func(tx *sql.Tx, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		_, err := tx.ExecContext(t.Context(), `INSERT INTO moves VALUES (7)`)
		return eventstore.After(1), err
	})
	require.ErrorIs(t, err, listener.ErrCommitRefused)

	_, err = db.ExecContext(t.Context(), `INSERT INTO accounts VALUES (8)`)
	require.NoError(t, err)
	err = d.open(t).QueryRowContext(t.Context(), `SELECT id FROM accounts`).Scan(new(int))
	require.NoError(t, err, "the application's next write has joined the refused transaction")
}

// isCommit reports whether a message to PostgreSQL has the statement COMMIT. The zero byte ends a statement, so "begin
// isolation level read committed" does not count.
func isCommit(b []byte) bool { return bytes.Contains(bytes.ToLower(b), []byte("commit\x00")) }

// vanishing is a connection of a machine that fails before its COMMIT is sent. The server does not notice.
type vanishing struct {
	net.Conn
	armed   *atomic.Bool
	limited *atomic.Bool // the transaction has asked PostgreSQL to end it after 500 ms without a statement
	gone    chan struct{}
}

func (c vanishing) Write(b []byte) (int, error) {
	if c.armed.Load() && bytes.Contains(b, []byte("\x00\x00\x00\x03500")) { // a parameter, after its length
		c.limited.Store(true)
	}
	if c.armed.Load() && isCommit(b) {
		<-c.gone
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// A machine fails while it renews its lease or saves the checkpoint. Its transaction must not keep the row locked.
func TestAMachineFailsWhileItChangesItsLease(t *testing.T) {
	t.Parallel()
	const ttl = 500 * time.Millisecond
	for name, change := range map[string]func(ctx context.Context, l listener.Lease) error{
		"Renew": func(ctx context.Context, l listener.Lease) error { return l.Renew(ctx) },
		"Save":  func(ctx context.Context, l listener.Lease) error { return l.Save(ctx, "a", eventstore.After(1)) },
	} {
		t.Run(name, func(t *testing.T) {
			d := postgres(t)
			other := d.store(t)
			cfg, err := pgx.ParseConfig(d.source)
			require.NoError(t, err)
			var armed, limited atomic.Bool
			gone := make(chan struct{})
			dial := cfg.DialFunc
			cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
				c, err := dial(ctx, network, addr)
				return vanishing{c, &armed, &limited, gone}, err
			}
			db := stdlib.OpenDB(*cfg)
			defer func() { _ = db.Close() }()
			s, err := sqlstore.New(t.Context(), db, d.dialect, "checkpoints")
			require.NoError(t, err)
			l, err := s.Acquire(t.Context(), "a", "fails", ttl)
			require.NoError(t, err)
			armed.Store(true)
			failed := make(chan error, 1)
			go func() { failed <- change(t.Context(), l) }()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			next, err := other.Acquire(ctx, "a", "next", time.Hour)
			require.NoError(t, err)
			require.NoError(t, next.Release(t.Context()))
			close(gone)
			require.Error(t, <-failed)
			require.True(t, limited.Load(), "the row may stay locked for longer than the lease")
		})
	}
}
