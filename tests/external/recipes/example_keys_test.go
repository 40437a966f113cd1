package recipes

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// The code of how-to/scale-a-read-model.md on held keys and partitions.

func openCountersWithHeldKeys(ctx context.Context, client *eventstore.Client, pool *pgxpool.Pool) (*pgxstore.Build, error) {
	cfg := listener.Config{Report: true, OnFailure: listener.RetryThenHold(5)}
	return countersModel.Open(ctx, client, pool, cfg)
}

func openCountersWithPartitions(ctx context.Context, client *eventstore.Client, pool *pgxpool.Pool) (*pgxstore.Build, error) {
	cfg := listener.Config{Report: true, Partitions: 8}
	return countersModel.Open(ctx, client, pool, cfg)
}

func TestAHeldKeyDoesNotStopTheOthers(t *testing.T) {
	f := newFixture(t)
	_, err := f.client.AppendOne(t.Context(), "order-bad", eventstore.NoStream, eventstore.JSONEvent("item-added", map[string]string{"Cents": "x"}))
	require.NoError(t, err)
	f.append(t, "good", ItemAdded{1})
	counters, err := openCountersWithHeldKeys(t.Context(), f.client, f.pool)
	require.NoError(t, err)
	follow(t, counters.Listener)

	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	require.NoError(t, counters.Listener.WaitFor(ctx, "order-good", 0))
	held := counters.Listener.Status().Held
	require.NotNil(t, held)
	require.Len(t, held.Keys, 1)
	require.Equal(t, "order-bad", held.Keys[0].Key)
}

func TestAModelWithPartitionsCountsEachEventOnce(t *testing.T) {
	f := newFixture(t)
	pool, err := pgxpool.New(t.Context(), f.source+" pool_max_conns=10")
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	counters, err := openCountersWithPartitions(t.Context(), f.client, pool)
	require.NoError(t, err)
	follow(t, counters.Listener)

	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	var events int
	require.NoError(t, counters.QueryRow(ctx, "SELECT sum(events) FROM counters").Scan(&events))
	require.Equal(t, 8, events)
}
