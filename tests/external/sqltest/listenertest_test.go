package sqltest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
)

const addToSum = `INSERT INTO sums VALUES ($1, NULL, 1) ON CONFLICT (id) DO UPDATE SET n = sums.n + 1`

// checkSums runs listenertest.Check for a handler that writes the table sums, with a sample of three streams.
func (f *fixture) checkSums(events int, withRepair bool, h func(context.Context, txn, string) error) error {
	t := f.t
	for i := range events {
		_, err := f.client.AppendOne(t.Context(), fmt.Sprint("s-", i%3), eventstore.Any, eventstore.JSONEvent("counted", i))
		require.NoError(t, err)
	}
	f.exec(`CREATE TABLE sums (id TEXT PRIMARY KEY, parent TEXT REFERENCES sums ON DELETE CASCADE, n BIGINT)`)
	store, err := f.kind.open(t.Context(), f.source)
	require.NoError(t, err)
	defer store.close()
	cfg := listener.Config{Name: "sums", Stream: eventstore.AllStreams, Where: eventstore.Category("s"), Partitions: 4}
	model := listenertest.Model{
		New: func() (*listener.Listener, error) {
			return store.newTx(f.client, cfg, func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error { return h(ctx, tx, e.Event.Stream) })
		},
		Empty: func(ctx context.Context) error { return store.exec(ctx, `DELETE FROM sums`) },
		Dump:  f.dumpSums,
	}
	if withRepair {
		rows := listener.Rows[txn]{
			Read: func(context.Context, txn, string) (string, error) { return "", nil },
			Delete: func(ctx context.Context, tx txn, stream string) error {
				return tx.write(ctx, `DELETE FROM sums WHERE id = $1`, stream)
			},
		}
		model.Repair = func(ctx context.Context, l *listener.Listener, stream string) error {
			return store.repair(ctx, l, rows, stream)
		}
	}
	began := time.Now()
	err = listenertest.Check(t.Context(), model)
	t.Logf("the check of %d events took %v", events, time.Since(began).Round(time.Millisecond))
	return err
}

func (f *fixture) dumpSums(ctx context.Context) (all []string, _ error) {
	rows, err := f.db.QueryContext(ctx, `SELECT id || '=' || n FROM sums`)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var row string
		err = rows.Scan(&row)
		if err != nil {
			return nil, err
		}
		all = append(all, row)
	}
	return all, rows.Err()
}

func TestListenertest(t *testing.T) {
	t.Parallel()
	each(t, "rows of their own", everywhere, func(t *testing.T, f *fixture) {
		require.NoError(t, f.checkSums(9, true, func(ctx context.Context, tx txn, stream string) error { return tx.write(ctx, addToSum, stream) }))
	})
	each(t, "a shared row in one statement", onPostgres, func(t *testing.T, f *fixture) {
		require.NoError(t, f.checkSums(30, false, func(ctx context.Context, tx txn, _ string) error { return tx.write(ctx, addToSum, "total") }))
	})
	// The statement reads the other rows before it waits for the shared one. With Queue, it runs only when the transaction commits.
	each(t, "a total from a query", onPostgres, func(t *testing.T, f *fixture) {
		err := f.checkSums(6, false, func(ctx context.Context, tx txn, stream string) error {
			err := tx.write(ctx, addToSum, stream)
			if err != nil {
				return err
			}
			return tx.write(ctx, `INSERT INTO sums SELECT 'total', NULL, sum(n) FROM sums WHERE id <> 'total'
				ON CONFLICT (id) DO UPDATE SET n = excluded.n`)
		})
		require.ErrorContains(t, err, "other partitions work during the transaction")
		require.ErrorContains(t, err, "want total=6")
	})
	// The handler fails until the parent exists, which is allowed.
	each(t, "a repair that cascades", onPostgres, func(t *testing.T, f *fixture) {
		err := f.checkSums(3, true, func(ctx context.Context, tx txn, stream string) error {
			return tx.write(ctx, `INSERT INTO sums VALUES ($1::text, nullif('s-0', $1::text), 1)`, stream)
		})
		require.ErrorContains(t, err, `after the repair of "s-0"`)
		require.ErrorContains(t, err, "want s-1=1")
	})
}
