package pgxstore_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/listenertest"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// Once the UPDATE has been sent, the INSERT of another partition waits for it. So the race exists only before that.
func TestCheckFindsALostUpdateOfARowThatWasEnsured(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	for _, stream := range []string{"player-ann", "player-bob", "player-cy"} {
		_, err := client.AppendOne(t.Context(), stream, eventstore.Any, eventstore.JSONEvent("joined", nil))
		require.NoError(t, err)
	}
	check := func(query string) error {
		count := func(ctx context.Context, tx *pgxstore.Tx, _ eventstore.ResolvedEvent) error {
			var n int
			tx.Queue(`INSERT INTO effects (n, note) VALUES (0, 'players') ON CONFLICT DO NOTHING`)
			err := tx.QueryRow(ctx, query).Scan(&n)
			tx.QueueOne(`UPDATE effects SET n = $1`, n+1)
			return err
		}
		cfg := listener.Config{Name: checkpoint, Stream: eventstore.AllStreams, Where: eventstore.Category("player"), Partitions: 2}
		return listenertest.Check(t.Context(), listenertest.Model{
			New:   func() (*listener.Listener, error) { return listener.NewTx(client, cfg, d.store, count) },
			Empty: func(ctx context.Context) error { return errorOf(d.pool.Exec(ctx, `DELETE FROM effects`)) },
			Dump: func(ctx context.Context) ([]string, error) {
				rows, _ := d.pool.Query(ctx, `SELECT n::text FROM effects`) // the rows have the error too
				return pgx.CollectRows(rows, pgx.RowTo[string])
			},
		})
	}
	require.ErrorContains(t, check(`SELECT n FROM effects`), "do not use Partitions")
	require.NoError(t, check(`SELECT n FROM effects FOR UPDATE`))
}
