package client_test

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/persistent"
)

// laggingConn delays each read while isLagging is set.
type laggingConn struct {
	net.Conn
	isLagging *atomic.Bool
}

func (c laggingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.isLagging.Load() {
		time.Sleep(200 * time.Millisecond)
	}
	return n, err
}

// The first rejection makes the client move. The others arrive afterwards, and replacing the new connection would end
// all subscriptions once more.
func TestLateRejectionsOfAFormerLeaderKeepTheNewConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		var isLagging atomic.Bool
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			nc, err := nodes.Dial(ctx, network, addr)
			isToNewLeader := isLagging.Load()
			if err != nil || isToNewLeader {
				return nc, err
			}
			return laggingConn{nc, &isLagging}, nil
		}
		c := nodes.Client(t, eventstore.WithDialer(dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
		require.NoError(t, persistent.Create(ctx, c, "orders", "billing", persistent.DefaultSettings()))
		nodes.Elect(nodes.Followers()[0])
		isLagging.Store(true)

		var calls sync.WaitGroup
		for _, stream := range []string{"first", "late"} {
			time.Sleep(100 * time.Millisecond)
			calls.Go(func() {
				_, err := c.Append(ctx, stream, eventstore.Any, numbered(1))
				assert.NoError(t, err)
			})
		}
		worker, err := persistent.Join(ctx, c, persistent.Config{Stream: "orders", Group: "billing"})
		require.NoError(t, err)
		require.NoError(t, worker.Close())
		calls.Wait()
		time.Sleep(30 * time.Second)
		require.EqualValues(t, 1, c.Stats().Reconnects)
	})
}
