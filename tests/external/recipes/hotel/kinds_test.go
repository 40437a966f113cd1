package hotel

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// The code of reference/listener.md that needs PostgreSQL.

func TestListenersWithTransactionsWriteARowForEachEvent(t *testing.T) {
	for name, create := range map[string]func(*eventstore.Client, *pgxstore.Store) (*listener.Listener, error){
		"NewTx": newAudit, "NewTxBatch": newBatchedAudit,
	} {
		t.Run(name, func(t *testing.T) {
			s := withSample(t)
			_, err := s.pool.Exec(t.Context(), "CREATE TABLE audit (stream text, type text)")
			require.NoError(t, err)
			require.NoError(t, pgxstore.CreateTable(t.Context(), s.pool, "checkpoints"))
			store, err := pgxstore.New(t.Context(), s.pool, "checkpoints")
			require.NoError(t, err)

			l, err := create(s.client, store)
			require.NoError(t, err)
			ctx := keepRunning(t, l)
			require.NoError(t, l.CatchUp(ctx))

			var count int
			require.NoError(t, s.pool.QueryRow(ctx, "SELECT count(*) FROM audit").Scan(&count))
			require.Equal(t, 4, count)
		})
	}
}

func newAudit(client *eventstore.Client, store *pgxstore.Store) (*listener.Listener, error) {
	cfg := listener.Config{Name: "audit", Stream: eventstore.AllStreams, Where: eventstore.Category("room")}
	return listener.NewTx(client, cfg, store, func(_ context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		tx.Queue("INSERT INTO audit VALUES ($1, $2)", e.Event.Stream, e.Event.Type)
		return nil
	})
}

func newBatchedAudit(client *eventstore.Client, store *pgxstore.Store) (*listener.Listener, error) {
	cfg := listener.Config{Name: "audit", Stream: eventstore.AllStreams, Where: eventstore.Category("room")}
	return listener.NewTxBatch(client, cfg, store, func(ctx context.Context, tx *pgxstore.Tx, batch []eventstore.ResolvedEvent) error {
		rows := pgx.CopyFromSlice(len(batch), func(i int) ([]any, error) {
			return []any{batch[i].Event.Stream, batch[i].Event.Type}, nil
		})
		_, err := tx.CopyFrom(ctx, pgx.Identifier{"audit"}, []string{"stream", "type"}, rows)
		return err
	})
}
