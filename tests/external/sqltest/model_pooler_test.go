package sqltest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

func TestTwoBuildsShareAPoolerWithoutAnySetting(t *testing.T) {
	t.Parallel()
	pooled := behindPooler(t, postgres(t), 3)
	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
	events := typed.NewRegistry[float64](typed.JSON[float64]("charged"))

	pool, err := pgxpool.New(t.Context(), pooled.source)
	require.NoError(t, err)
	defer pool.Close()
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	builds := make(map[string]*pgxstore.Build) // by the fee that their column makes of 2.75
	for want, column := range map[string]string{"2": "int", "2.75": "float8"} {
		model := pgxstore.NewModel("fees", 1, `CREATE TABLE fees (n int, fee `+column+`)`).From(events, "fee").
			On(func(_ context.Context, tx *pgxstore.Tx, e typed.Event[float64]) error {
				tx.Queue(`INSERT INTO fees VALUES ($1, $2)`, e.Event.Number, e.Value)
				return nil
			})
		b, err := model.Open(ctx, client, pool, listener.Config{})
		require.NoError(t, err)
		running.Go(func() { assert.NoError(t, b.Listener.Run(ctx)) })
		builds[want] = b
	}

	for n := range int64(20) {
		_, err := client.Append(ctx, "fee-1", eventstore.Any, events.Encode(2.75))
		require.NoError(t, err)
		for want, b := range builds {
			var fee any
			require.NoError(t, b.After(eventsrc.Token{Stream: "fee-1", Sequence: n}).QueryRow(ctx, `SELECT fee FROM fees WHERE n = $1`, n).Scan(&fee))
			require.Equal(t, want, fmt.Sprint(fee))
		}
	}

	for range 6 {
		var path string
		require.NoError(t, pool.QueryRow(ctx, `SHOW search_path`, pgx.QueryExecModeExec).Scan(&path))
		require.NotContains(t, path, "fees")
	}
}
