package listener_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// failsOneLoad is a store whose load with this number fails, counting from 1.
type failsOneLoad struct {
	listener.Store
	number int64
	loads  atomic.Int64
}

func (s *failsOneLoad) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if s.loads.Add(1) == s.number {
		return eventstore.Start, errors.New("connection refused")
	}
	return s.Store.Load(ctx, name)
}

func TestAListenerWithPartitionsRetriesEachLoadOfItsStart(t *testing.T) {
	for number := range int64(6) {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			write(t, c, 0, 3)
			var got seen
			store := &failsOneLoad{Store: listener.MemoryStore(), number: number + 1}
			l, err := listener.New(c, listener.Config{Stream: "s", Store: store, Partitions: 2}, got.handle)
			require.NoError(t, err)

			require.NoError(t, runDuring(t, l, time.Minute), "load %d", store.number)
			got.want(t, 0, 3)
		})
	}
}
