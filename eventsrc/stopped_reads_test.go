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

// requireEachStopIsReported cancels a call before its first read of events, then before its second, and so on, until
// it makes no further read and succeeds.
func requireEachStopIsReported(t *testing.T, storage eventsrc.Storage, cfg accountConfig, call func(context.Context, accountView) error) {
	t.Helper()
	for stopAt := int64(1); ; stopAt++ {
		ctx, cancel := context.WithCancel(t.Context())
		watched := &spy{Storage: storage}
		watched.beforeRead = func(context.Context, string) error {
			if watched.reads.Load() == stopAt {
				cancel()
			}
			return nil
		}
		_, accounts := newAccounts(watched, cfg)

		err := call(ctx, accounts)
		cancel()
		if watched.reads.Load() < stopAt {
			require.NoError(t, err)
			return
		}
		require.ErrorIs(t, err, context.Canceled, "read %d", stopAt)
		require.NotErrorIs(t, err, eventsrc.ErrTruncated, "read %d", stopAt)
	}
}

func TestAStoppedHistoryDoesNotReportDeletedEvents(t *testing.T) {
	storage, cfg := eventsrc.Memory(), accountConfig{Snapshots: eventsrc.MemorySnapshots()}
	_, accounts := newAccounts(storage, cfg)
	deposit(t, accounts, 3)
	requireEpoch(t, 2, accounts)

	requireEachStopIsReported(t, storage, cfg, func(ctx context.Context, accounts accountView) error {
		return lastOf(accounts.History(ctx, "7", eventstore.At(2)))
	})
}

func TestAStoppedRefreshDoesNotReportDeletedEvents(t *testing.T) {
	storage, cfg := eventsrc.Memory(), accountConfig{AllowTruncated: true}
	_, accounts := newAccounts(storage, cfg)
	deposit(t, accounts, 3)
	require.NoError(t, storage.TruncateBefore(t.Context(), "account-7", 3))

	requireEachStopIsReported(t, storage, cfg, func(ctx context.Context, accounts accountView) error {
		return errorOf(accounts.Refresh(ctx, "7"))
	})
}

func TestACopyThatIsStoppedAfterAFailedStreamDoesNotLookComplete(t *testing.T) {
	from := eventsrc.Memory()
	_, accounts := newAccounts(from, accountConfig{})
	mustDeposit(t, accounts, "1", 2)
	mustDeposit(t, accounts, "2", 2)
	require.NoError(t, from.TruncateBefore(t.Context(), "account-1", 1))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var errs []error
	for _, err := range eventsrc.CopyStreams(ctx, eventsrc.Memory(), from.(eventsrc.Lister), "account") {
		errs = append(errs, err)
		cancel()
	}

	require.Len(t, errs, 2)
	require.ErrorIs(t, errs[0], eventsrc.ErrTruncated)
	require.ErrorIs(t, errs[1], context.Canceled)
}
