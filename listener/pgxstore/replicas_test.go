package pgxstore_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// This is the promise of the README. Two replicas run at all times, each round replaces the older one, and PostgreSQL ends the
// connection in the middle of some transactions.
func TestEachEventTakesEffectOnceInARollingDeployment(t *testing.T) {
	t.Parallel()
	const stream, rounds, eventsPerRound = "account-Zoë", 3, 50
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	d := newDatabase(t)
	client := eventstoretest.Run(t).Client(t)

	var cuts atomic.Int64
	handle := func(ctx context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		tx.Queue(addEffect, e.Event.Number)
		isDue := e.Event.Number == cuts.Load()*eventsPerRound+eventsPerRound/2
		if !isDue {
			return nil
		}
		cuts.Add(1)
		_, err := tx.Exec(ctx, `SELECT pg_terminate_backend(pg_backend_pid())`)
		return err
	}
	start := func(store *pgxstore.Store) (l *listener.Listener, stop func()) {
		cfg := listener.Config{Name: checkpoint, Stream: eventstore.AllStreams, Where: eventstore.Category("account"), LeaseTTL: 3 * time.Second}
		l, err := listener.NewTx(client, cfg, store, handle)
		require.NoError(t, err)
		runCtx, endRun := context.WithCancel(ctx)
		var running sync.WaitGroup
		running.Go(func() { assert.NoError(t, l.Run(runCtx)) })
		stop = func() {
			endRun()
			running.Wait()
		}
		t.Cleanup(stop)
		return l, stop
	}

	var want []int64
	_, stopOlder := start(d.store)
	for range rounds {
		newer, stopNewer := start(openStore(t, openPool(t, d.source)))
		for range eventsPerRound {
			_, err := client.AppendOne(ctx, stream, eventstore.Any, eventstore.JSONEvent("deposited", fmt.Sprint(len(want))))
			require.NoError(t, err)
			want = append(want, int64(len(want)))
		}
		stopOlder()
		stopOlder = stopNewer
		require.NoError(t, newer.WaitFor(ctx, stream, int64(len(want)-1)))
		require.Equal(t, want, d.effects())
	}
	require.EqualValues(t, rounds, cuts.Load())
}
