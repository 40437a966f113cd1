package sqltest

import (
	"context"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// The pooler's session would keep the lock after the process has ended, and serve other clients meanwhile.
func TestAListenerBehindAPoolerTakesNoAdvisoryLock(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), behindPooler(t, postgres(t), 3).source+" default_query_exec_mode=exec")
	require.NoError(t, err)
	defer pool.Close()
	require.NoError(t, pgxstore.CreateTable(t.Context(), pool, "checkpoints"))
	store, err := pgxstore.New(t.Context(), pool, "checkpoints")
	require.NoError(t, err)

	client := eventstoretest.Run(t).Client(t)
	_, err = client.AppendOne(t.Context(), "orders", eventstore.Any, eventstore.JSONEvent("placed", 1))
	require.NoError(t, err)
	l, err := listener.NewTx(client, listener.Config{Name: "orders", Stream: "orders", Owner: "a"}, store,
		func(context.Context, *pgxstore.Tx, eventstore.ResolvedEvent) error { return nil })
	require.NoError(t, err)

	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, l.Run(ctx)) })
	defer running.Wait()
	defer stop()
	require.NoError(t, l.WaitFor(ctx, "orders", 0))

	const query = `SELECT owner, EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid::bigint = token % 65536)
		FROM checkpoints WHERE name = 'orders'`
	var owner string
	var isLocked bool
	require.NoError(t, pool.QueryRow(ctx, query).Scan(&owner, &isLocked))
	require.Equal(t, "a (lease of 15s)", owner)
	require.False(t, isLocked)
}
