package sqltest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

func TestPartitionsLeaveAConnectionForTheirLeases(t *testing.T) {
	t.Parallel()
	each(t, "a pool of three", []storeKind{viaQueue}, func(t *testing.T, f *fixture) {
		f.write(40)
		store, open := f.open(" pool_max_conns=3"), make(chan struct{})
		release := sync.OnceFunc(func() { close(open) })
		defer release()
		var calls atomic.Int64
		cfg := listener.Config{
			Name: checkpoint, Stream: stream, Partitions: 8, Key: func(e eventstore.ResolvedEvent) string { return fmt.Sprint(e.Event.Number) },
		}
		l := f.follow(store, cfg, func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
			calls.Add(1)
			<-open
			return tx.write(ctx, `INSERT INTO effects (n) VALUES ($1)`, e.Event.Number)
		})
		f.await("two transactions", func() bool { return calls.Load() >= 2 })
		require.Never(t, func() bool { return calls.Load() > 2 }, 500*time.Millisecond, 10*time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		require.NoError(t, l.Check(ctx, time.Hour), "it reads the store")
		release()
		require.NoError(t, l.CatchUp(ctx))
		require.ElementsMatch(t, f.good(), f.effects())
	})
}
