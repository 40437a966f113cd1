package sqltest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/heap"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// It prints the figures of docs/reference/performance.md. They include the little that the embedded server needs to send the events.
func TestTheMemoryOfThirtyRebuilds(t *testing.T) {
	testenv.FullLaneOnly(t)
	const models, appends, each = 30, 40, 1000
	pool := postgres(t).pool(t)
	require.NoError(t, pgxstore.CreateTable(t.Context(), pool, "checkpoints"))
	store, err := pgxstore.New(t.Context(), pool, "checkpoints")
	require.NoError(t, err)
	srv := eventstoretest.Run(t, eventstoretest.Dev())
	client, err := eventstore.Connect(t.Context(), srv.GRPCURL())
	require.NoError(t, err)
	defer func() { require.NoError(t, client.Close()) }()
	event := eventstore.EventData{Type: "noted", Data: []byte(strings.Repeat("x", 256))}
	for i := range appends {
		_, err = client.Append(t.Context(), fmt.Sprint("note-", i), eventstore.NoStream, slices.Repeat([]eventstore.EventData{event}, each))
		require.NoError(t, err)
	}

	var handled atomic.Int64
	plain := func(cfg listener.Config) (*listener.Listener, error) {
		return listener.New(client, cfg, func(context.Context, eventstore.ResolvedEvent) error {
			handled.Add(1)
			return nil
		})
	}
	queued := func(cfg listener.Config) (*listener.Listener, error) {
		return listener.NewTx(client, cfg, store, func(_ context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
			tx.Queue("SELECT $1::text, $2::bytea", e.Event.Stream, e.Event.Data)
			handled.Add(1)
			return nil
		})
	}
	for _, c := range []struct {
		cfg    listener.Config
		create func(listener.Config) (*listener.Listener, error)
	}{
		{listener.Config{Name: "New"}, plain},
		{listener.Config{Name: "NewTx"}, queued},
		{listener.Config{Name: "NewTx with small pages and transactions", PageSize: 100, SaveEvery: 500}, queued},
	} {
		handled.Store(0)
		before := heap.Live()
		var running sync.WaitGroup
		for i := range models {
			ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
			cfg := c.cfg
			cfg.Name, cfg.Stream, cfg.Where = fmt.Sprint(cfg.Name, i), eventstore.AllStreams, eventstore.Category("note")
			cfg.OnCaughtUp = func(context.Context) { stop() }
			l, err := c.create(cfg)
			require.NoError(t, err)
			running.Go(func() { assert.NoError(t, l.Run(ctx)) })
		}
		used := peakOfHeap(running.Wait) - before
		require.GreaterOrEqual(t, handled.Load(), int64(models*appends*each), c.cfg.Name)
		t.Logf("%s: %d MiB, or %.1f MiB for each", c.cfg.Name, used>>20, float64(used)/models/(1<<20))
	}
}

// peakOfHeap returns the largest heap that it sees until wait returns.
func peakOfHeap(wait func()) (peak int64) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		wait()
	}()
	for {
		select {
		case <-done:
			return peak
		case <-time.After(100 * time.Millisecond):
			peak = max(peak, heap.Live())
		}
	}
}
