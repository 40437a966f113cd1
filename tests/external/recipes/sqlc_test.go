package recipes

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/tests/external/recipes/queries"
	"github.com/goeventstore/eventstore/typed"
)

const uniqueViolation = "23505"

// checkCounters checks that a handler counts the events of each order.
func (f *fixture) checkCounters(t *testing.T, handle listener.TxHandler[*pgxstore.Tx]) {
	t.Helper()
	model := listenertest.Model{New: func() (*listener.Listener, error) { return listener.NewTx(f.client, f.cfg, f.pgx, handle) }}
	f.check(t, model, "counters", `id || ' ' || events`, "1 3", `zoë" 3`, "3 2")
}

// inTx calls do in a transaction of the store, and returns the error of the commit.
func (f *fixture) inTx(t *testing.T, do func(tx *pgxstore.Tx)) error {
	t.Helper()
	return f.pgx.InTx(t.Context(), "sqlc", func(tx *pgxstore.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		do(tx)
		return at, nil
	})
}

func TestSqlc(t *testing.T) {
	f := newFixture(t)
	model := listenertest.Model{New: func() (*listener.Listener, error) { return newWithSqlc(f.client, f.cfg, f.pgx) }}
	f.check(t, model, "counters", `id || ' ' || events`, "1 3", `zoë" 3`, "3 2")
}

func TestQueuedSqlc(t *testing.T) {
	newFixture(t).checkCounters(t, typed.TxHandler(orderEvents, countEvent))
}

func TestSqlcWithAModel(t *testing.T) {
	f := newFixture(t)
	counters, err := countersModel.Open(t.Context(), f.client, f.pool, listener.Config{})
	require.NoError(t, err)
	follow(t, counters.Listener)

	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	var db queries.DBTX = counters
	var events int
	require.NoError(t, db.QueryRow(ctx, "SELECT events FROM counters WHERE id = $1", "1").Scan(&events))
	require.Equal(t, 3, events)
	require.ErrorContains(t, queries.New(db).AddCounter(ctx, "4"), "read-only")
}

// If Increment were queued, it would report no row, and each counter would stay at 1. Every run would make the same
// mistake, so listenertest.Check alone would pass.
func TestAHandlerCanRelyOnTheCountOfExecrows(t *testing.T) {
	newFixture(t).checkCounters(t, func(ctx context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		q := queries.New(queued{tx})
		changed, err := q.Increment(ctx, e.StreamKey())
		if err != nil || changed > 0 {
			return err
		}

		tx.Queue(`DELETE FROM counters WHERE id = $1`, e.StreamKey()) // as an upsert would replace the row
		return q.AddCounter(ctx, e.StreamKey())
	})
}

func TestOtherKindsOfQueriesWaitAndSeeWhatWasQueued(t *testing.T) {
	err := newFixture(t).inTx(t, func(tx *pgxstore.Tx) {
		q := queries.New(queued{tx})
		require.NoError(t, q.AddCounter(t.Context(), "a"))
		changed, err := q.Increment(t.Context(), "a")
		require.NoError(t, err)
		require.EqualValues(t, 1, changed)

		require.NoError(t, q.AddCounter(t.Context(), "b"))
		result, err := q.IncrementWithResult(t.Context(), "b")
		require.NoError(t, err)
		require.EqualValues(t, 1, result.RowsAffected())

		require.NoError(t, q.AddCounter(t.Context(), "c"))
		events, err := q.IncrementAndGet(t.Context(), "c")
		require.NoError(t, err)
		require.EqualValues(t, 2, events)
	})
	require.NoError(t, err)
}

func TestTheErrorOfAQueuedQueryFailsItsEventAndNotItsCall(t *testing.T) {
	f := newFixture(t)
	f.cfg.OnFailure = listener.RetryThenStop(1)
	l, err := listener.NewTx(f.client, f.cfg, f.pgx, func(ctx context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		_ = queries.New(queued{tx}).AddCounter(ctx, e.StreamKey()) // the second event of order-1 violates the primary key
		return nil
	})
	require.NoError(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	err = l.Run(ctx)

	var rejection *pgconn.PgError
	require.ErrorAs(t, err, &rejection)
	require.Equal(t, uniqueViolation, rejection.Code)
	require.ErrorContains(t, err, "1@order-1")
}

func TestASavepointCatchesTheErrorOfAnExecQuery(t *testing.T) {
	err := newFixture(t).inTx(t, func(tx *pgxstore.Tx) {
		q := queries.New(queued{tx})
		require.NoError(t, q.AddCounter(t.Context(), "a"))

		savepoint, err := tx.Begin(t.Context())
		require.NoError(t, err)
		var rejection *pgconn.PgError
		require.ErrorAs(t, q.WithTx(savepoint).AddCounter(t.Context(), "a"), &rejection)
		require.Equal(t, uniqueViolation, rejection.Code)
		require.NoError(t, savepoint.Rollback(t.Context()))

		events, err := q.IncrementAndGet(t.Context(), "a")
		require.NoError(t, err)
		require.EqualValues(t, 2, events)
	})
	require.NoError(t, err)
}
