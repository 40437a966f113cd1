package listener_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// revoker is a store whose leases cannot be renewed once term has changed.
type revoker struct {
	listener.Store
	term atomic.Int64
}

func (s *revoker) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	lease, err := s.Store.(listener.Leaser).Acquire(ctx, name, owner, ttl)
	if err != nil {
		return nil, err
	}
	return revocableLease{lease, s, s.term.Load()}, nil
}

type revocableLease struct {
	listener.Lease
	store *revoker
	term  int64
}

func (l revocableLease) Renew(ctx context.Context) error {
	if l.term != l.store.term.Load() {
		return listener.ErrFenced
	}
	return l.Lease.Renew(ctx)
}

// An idle partition renews its lease before it calls the handler, so it is a worker that learns of the loss.
func TestAWorkerThatFindsTheLeaseLostDoesNotStallItsKey(t *testing.T) {
	for _, workers := range []int{1, 2} {
		t.Run(fmt.Sprint(workers), func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				store := &revoker{Store: listener.StreamStore(c, "checkpoint-")}
				cfg := listener.Config{Name: "l", Stream: "s", Store: store, Partitions: 2, Parallel: workers, LeaseTTL: time.Minute}
				var got seen
				l, err := listener.New(c, cfg, got.handle)
				require.NoError(t, err)
				write(t, c, 0, 1)
				keepRunning(t, l)
				time.Sleep(5*time.Minute + time.Second)

				store.term.Add(1)
				write(t, c, 1, 1)
				time.Sleep(5 * time.Second)
				got.want(t, 0, 2)
			})
		})
	}
}
