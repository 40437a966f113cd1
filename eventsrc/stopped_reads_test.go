package eventsrc_test

import (
	"context"
	"iter"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
)

// stoppedSnapshots yields the newest snapshot of each name, and then the error of stop.
type stoppedSnapshots struct {
	eventsrc.SnapshotStorage
	stop func() error
}

func (s stoppedSnapshots) Snapshots(ctx context.Context, name string) iter.Seq2[eventsrc.Snapshot, error] {
	return func(yield func(eventsrc.Snapshot, error) bool) {
		for newest, err := range s.SnapshotStorage.Snapshots(ctx, name) {
			if yield(newest, err) {
				yield(eventsrc.Snapshot{}, s.stop())
			}
			return
		}
	}
}

func TestAStoppedGetDoesNotCallTheNewestSnapshotTheEarliest(t *testing.T) {
	storage, snapshots := eventsrc.Memory(), eventsrc.MemorySnapshots()
	_, accounts := newAccounts(storage, accountConfig{Snapshots: snapshots, SnapshotEvery: 1})
	for range 3 {
		deposit(t, accounts, 1)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	canceled := func() error {
		cancel()
		return ctx.Err()
	}
	_, accounts = newAccounts(storage, accountConfig{Snapshots: stoppedSnapshots{snapshots, canceled}})
	require.ErrorIs(t, errorOf(accounts.Get(ctx, "7", eventsrc.StoredEarliest())), context.Canceled)

	closed := func() error { return eventstore.ErrClosed }
	_, accounts = newAccounts(storage, accountConfig{Snapshots: stoppedSnapshots{snapshots, closed}})
	require.ErrorIs(t, errorOf(accounts.Get(t.Context(), "7", eventsrc.StoredEarliest())), eventstore.ErrClosed)
}
