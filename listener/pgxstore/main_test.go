package pgxstore_test

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// The tests of this package need only PostgreSQL. Those that this store has in common with sqlstore, such as outages and
// failovers, are in tests/external/sqltest.
func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // the warnings about faults would hide a failure
	code := m.Run()
	if shared != nil {
		err := shared.Stop()
		if err != nil {
			fmt.Fprintln(os.Stderr, "stop PostgreSQL:", err)
			code = 1
		}
	}
	os.Exit(code)
}

// shared is the PostgreSQL of all tests. The first test that needs it calls startShared.
var (
	shared      *postgres.Server
	startShared = sync.OnceValue(func() (err error) {
		shared, err = postgres.Start()
		return err
	})
	schemas atomic.Int32
)

const (
	checkpoint = "projector"
	addEffect  = `INSERT INTO effects (n) VALUES ($1)`
)

// database is the schema of one test. It has a checkpoint table and a read model, the table effects.
type database struct {
	t      *testing.T
	source string
	pool   *pgxpool.Pool // for the test itself
	store  *pgxstore.Store
}

func newDatabase(t *testing.T) *database {
	t.Helper()
	postgres.Need(t)
	require.NoError(t, startShared())
	schema := fmt.Sprint("test", schemas.Add(1))
	d := &database{t: t, source: shared.Source("postgres") + " options=-csearch_path=" + schema}
	d.pool = openPool(t, d.source)
	d.exec(`CREATE SCHEMA ` + schema)
	d.exec(`CREATE TABLE effects (seq BIGSERIAL PRIMARY KEY, n BIGINT NOT NULL CHECK (n >= 0), note TEXT UNIQUE)`)
	require.NoError(t, pgxstore.CreateTable(t.Context(), d.pool, "checkpoints"))
	d.store = openStore(t, openPool(t, d.source))
	return d
}

func openPool(t *testing.T, source string) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), source)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

func openStore(t *testing.T, pool *pgxpool.Pool) *pgxstore.Store {
	t.Helper()
	store, err := pgxstore.New(t.Context(), pool, "checkpoints")
	require.NoError(t, err)
	return store
}

func (d *database) exec(statement string) {
	d.t.Helper()
	_, err := d.pool.Exec(d.t.Context(), statement)
	require.NoError(d.t, err)
}

// inTx calls do in a transaction of the store, which saves the checkpoint after event 0.
func (d *database) inTx(do func(*pgxstore.Tx)) error {
	return d.store.InTx(d.t.Context(), checkpoint, func(tx *pgxstore.Tx, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		do(tx)
		return eventstore.After(0), nil
	})
}

// numbers returns the results of a query with one column.
func (d *database) numbers(query string) []int64 {
	d.t.Helper()
	rows, _ := d.pool.Query(d.t.Context(), query) // the rows have the error too
	numbers, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	require.NoError(d.t, err)
	return numbers
}

func (d *database) effects() []int64 { return d.numbers(`SELECT n FROM effects ORDER BY seq`) }

// stored returns the checkpoint in the database.
func (d *database) stored() eventstore.Checkpoint {
	d.t.Helper()
	at, err := d.store.Load(d.t.Context(), checkpoint)
	if !errors.Is(err, listener.ErrNoCheckpoint) {
		require.NoError(d.t, err)
	}
	return at
}

func errorOf[T any](_ T, err error) error { return err }
