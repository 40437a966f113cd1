package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	pg "github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
	"github.com/goeventstore/eventstore/server"
)

const (
	stream      = "movements"
	checkpoint  = "projector"
	goodEvent   = "moved" // the type of the events that must be applied
	leaseTTL    = time.Second
	hangTimeout = time.Minute // the guard against hangs
)

// fixture has a stream and a read model, the table effects. Stores reach PostgreSQL through a proxy, and as a role that
// owns its schema but has no other privileges.
type fixture struct {
	t    *testing.T
	kind storeKind

	target  string // the connection string of client
	client  *eventstore.Client
	written int64
	bad     []int64 // the numbers of the events that must be given up

	role        string
	proxy       *proxy
	source      string // for the stores under test
	direct      database
	db          *sql.DB // for the test itself; like checkpoints, it bypasses the proxy
	checkpoints *sqlstore.Store

	listeners []*listener.Listener
	stopLast  func() // stops the last of them
}

// each runs a test for some kinds of stores, in parallel.
func each(t *testing.T, name string, kinds []storeKind, test func(*testing.T, *fixture)) {
	t.Helper()
	for _, kind := range kinds {
		t.Run(name+"/"+string(kind), func(t *testing.T) {
			t.Parallel()
			test(t, newFixture(t, kind))
		})
	}
}

func newFixture(t *testing.T, kind storeKind) *fixture {
	t.Helper()
	if kind != viaSQLite {
		pg.Need(t)
		require.NoError(t, startShared())
		return fixtureOn(t, kind, shared)
	}
	f := withStream(t, kind)
	f.connect(sqlite(t, usual...))
	f.source = f.direct.source
	f.exec(`CREATE TABLE effects (seq INTEGER PRIMARY KEY AUTOINCREMENT, n BIGINT NOT NULL CHECK (n >= 0), note TEXT)`)
	return f
}

func fixtureOn(t *testing.T, kind storeKind, s *pg.Server) *fixture {
	t.Helper()
	f := withStream(t, kind)
	f.role = fmt.Sprint("role", databases.Add(1))
	admin := database{sqlstore.Postgres, "pgx", s.Source("postgres")}.open(t)
	_, err := admin.ExecContext(t.Context(), fmt.Sprintf(
		`CREATE ROLE %[1]s LOGIN; CREATE SCHEMA AUTHORIZATION %[1]s; CREATE SCHEMA %[1]s_tenant AUTHORIZATION %[1]s`, f.role))
	require.NoError(t, err)
	require.NoError(t, admin.Close())
	f.proxy = newProxy(t, s.Socket())
	f.source = fmt.Sprintf("host=127.0.0.1 port=%d user=%s dbname=postgres sslmode=disable", f.proxy.port, f.role)
	f.connect(f.on(s))
	f.exec(`CREATE TABLE effects (seq BIGSERIAL PRIMARY KEY, n BIGINT NOT NULL CHECK (n >= 0), note TEXT UNIQUE DEFERRABLE INITIALLY DEFERRED)`)
	return f
}

func withStream(t *testing.T, kind storeKind) *fixture {
	t.Helper()
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	f := &fixture{t: t, kind: kind, target: srv.URL()}
	f.client, err = eventstore.Connect(t.Context(), f.target, asAdmin) // who may read $all
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.client.Close()) })
	return f
}

// on returns the fixture's schema on a server.
func (f *fixture) on(s *pg.Server) database {
	return database{sqlstore.Postgres, "pgx", s.Source("postgres") + " user=" + f.role}
}

// connect selects the database that the test itself looks at.
func (f *fixture) connect(d database) {
	f.direct = d
	f.db = d.open(f.t)
	require.NoError(f.t, sqlstore.CreateTable(f.t.Context(), f.db, d.dialect, "checkpoints"))
	s, err := sqlstore.New(f.t.Context(), f.db, d.dialect, "checkpoints")
	require.NoError(f.t, err)
	f.checkpoints = s
}

// failOver makes a promoted replica the server of the fixture, and applies a fault to the connections to the old one.
func (f *fixture) failOver(to *pg.Server, fault func(*link)) {
	f.connect(f.on(to))
	f.proxy.redirect(to.Socket())
	f.proxy.breakAll(fault)
}

func replicaOf(t *testing.T, primary *pg.Server) *pg.Server {
	t.Helper()
	replica, err := primary.Replica()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, replica.Stop()) })
	return replica
}

func (f *fixture) exec(statement string) {
	f.t.Helper()
	_, err := f.db.ExecContext(f.t.Context(), statement)
	require.NoError(f.t, err)
}

// session returns a function that runs statements on one connection, so that a transaction can span its calls.
func (f *fixture) session() func(statement string) {
	conn, err := f.db.Conn(f.t.Context())
	require.NoError(f.t, err)
	f.t.Cleanup(func() { _ = conn.Close() })
	return func(statement string) {
		_, err := conn.ExecContext(f.t.Context(), statement)
		require.NoError(f.t, err)
	}
}

// numbers returns the results of a query with one column.
func (f *fixture) numbers(db *sql.DB, query string) (all []int64) {
	f.t.Helper()
	rows, err := db.QueryContext(f.t.Context(), query)
	require.NoError(f.t, err)
	defer func() { require.NoError(f.t, rows.Close()) }()
	for rows.Next() {
		var n int64
		require.NoError(f.t, rows.Scan(&n))
		all = append(all, n)
	}
	require.NoError(f.t, rows.Err())
	return all
}

// append appends an event of each type. All types but goodEvent must be given up.
func (f *fixture) append(types ...string) {
	events := make([]eventstore.EventData, len(types))
	for i, eventType := range types {
		events[i].Type = eventType
		if eventType != goodEvent {
			f.bad = append(f.bad, f.written+int64(i))
		}
	}
	_, err := f.client.Append(f.t.Context(), stream, eventstore.ExpectedVersion(f.written-1), events)
	require.NoError(f.t, err)
	f.written += int64(len(events))
}

// write appends n good events.
func (f *fixture) write(n int) { f.append(slices.Repeat([]string{goodEvent}, n)...) }

// open opens a store like another process. settings are added to the connection string.
func (f *fixture) open(settings string) anyStore {
	s, err := f.kind.open(f.t.Context(), f.source+settings)
	require.NoError(f.t, err)
	f.t.Cleanup(s.close)
	return s
}

// strict returns settings that give up an event at its first failure.
func strict() listener.Config {
	return listener.Config{
		Name: checkpoint, Stream: stream, OnFailure: listener.RetryThenSkip(1),
		Backoff: func() backoff.BackOff { return backoff.NewConstantBackOff(10 * time.Millisecond) },
	}
}

// shortLease is strict for tests in which a lease must expire.
func shortLease() listener.Config {
	cfg := strict()
	cfg.LeaseTTL = leaseTTL
	return cfg
}

const addEffect = `INSERT INTO effects (n) VALUES ($1)`

// apply is the handler of a good event.
func apply(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
	return tx.write(ctx, addEffect, e.Event.Number)
}

// follow runs a listener of NewTx until the test ends.
func (f *fixture) follow(s anyStore, cfg listener.Config, h handler) *listener.Listener {
	l, err := s.newTx(f.client, cfg, h)
	require.NoError(f.t, err)
	f.run(l)
	return l
}

// followPlainly runs a listener of New, whose idempotent handler writes outside of the store's transactions.
func (f *fixture) followPlainly(s anyStore, cfg listener.Config) *listener.Listener {
	cfg.Store = s.plain()
	cfg.OnFailure = listener.RetryForever
	l, err := listener.New(f.client, cfg, func(ctx context.Context, e eventstore.ResolvedEvent) error {
		return s.exec(ctx, `INSERT INTO effects (seq, n) VALUES ($1, $1) ON CONFLICT (seq) DO NOTHING`, e.Event.Number)
	})
	require.NoError(f.t, err)
	f.run(l)
	return l
}

// run runs a listener until the test ends or stopLast is called.
func (f *fixture) run(l *listener.Listener) {
	f.listeners = append(f.listeners, l)
	ctx, cancel := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		err := l.Run(ctx)
		if ctx.Err() == nil {
			f.t.Errorf("Run has returned: %v", err)
		}
	})
	f.stopLast = func() {
		cancel()
		running.Wait()
	}
	f.t.Cleanup(f.stopLast)
}

// runToEnd returns the result of a listener that must end by itself.
func (f *fixture) runToEnd(cfg listener.Config, h handler) error {
	l, err := f.open("").newTx(f.client, cfg, h)
	require.NoError(f.t, err)
	ctx, cancel := context.WithTimeout(f.t.Context(), hangTimeout)
	defer cancel()
	return l.Run(ctx)
}

// await waits until a condition holds.
func (f *fixture) await(what string, holds func() bool) {
	f.t.Helper()
	for end := time.Now().Add(hangTimeout); !holds(); time.Sleep(10 * time.Millisecond) {
		if time.Now().Before(end) && !f.t.Failed() {
			continue
		}
		for _, l := range f.listeners {
			s := l.Status()
			f.t.Logf("%v at %v after %d failures; problem %q, error %v", s.State, s.Checkpoint, s.Failures, s.Problem, s.LastError)
		}
		f.t.Fatalf("%s: still waiting for %s; the checkpoint is %v, and %d events are written", f.kind, what, f.stored(), f.written)
	}
}

// stored returns the checkpoint in the database.
func (f *fixture) stored() eventstore.Checkpoint {
	at, err := f.checkpoints.Load(f.t.Context(), checkpoint)
	if !errors.Is(err, listener.ErrNoCheckpoint) {
		require.NoError(f.t, err)
	}
	return at
}

func (f *fixture) awaitCheckpoint() {
	f.t.Helper()
	f.await("the checkpoint of the last event", func() bool { return f.stored() == eventstore.After(f.written-1) })
}

// good returns the numbers of the events that must be applied.
func (f *fixture) good() (all []int64) {
	for n := range f.written {
		if !slices.Contains(f.bad, n) {
			all = append(all, n)
		}
	}
	return all
}

func (f *fixture) effects() []int64 { return f.numbers(f.db, `SELECT n FROM effects ORDER BY seq`) }

// givenUp returns the numbers of the skipped events. A crash or a failover can make a listener record one twice.
func (f *fixture) givenUp() (numbers []int64, reasons map[int64]string) {
	reasons = map[int64]string{}
	for failure, err := range listener.Failures(f.t.Context(), f.client, listener.SkippedStream(checkpoint)) {
		require.NoError(f.t, err)
		numbers = append(numbers, failure.Number)
		reasons[failure.Number] = failure.Error
	}
	slices.Sort(numbers)
	return slices.Compact(numbers), reasons
}

// check waits for the last event. Then each good event must have been applied once and in order, and each bad one
// given up without an effect.
func (f *fixture) check() error {
	f.t.Helper()
	f.awaitCheckpoint()
	givenUp, reasons := f.givenUp()
	for _, n := range givenUp {
		if !slices.Contains(f.bad, n) {
			return fmt.Errorf("the good event %d was given up: %s", n, reasons[n])
		}
	}
	if !slices.Equal(givenUp, f.bad) {
		return fmt.Errorf("the events %v were given up, want %v", givenUp, f.bad)
	}
	got, want := f.effects(), f.good()
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			return fmt.Errorf("event %d was applied, want %d", got[i], want[i])
		}
	}
	if len(got) != len(want) {
		return fmt.Errorf("%d events were applied, want %d", len(got), len(want))
	}
	return nil
}

func (f *fixture) requireExact() {
	f.t.Helper()
	require.NoError(f.t, f.check())
}
