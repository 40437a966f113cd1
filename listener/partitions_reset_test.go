package listener_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// watchedTxStore calls before ahead of each transaction.
type watchedTxStore struct {
	*leasedTxStore
	before func()
}

func (s watchedTxStore) InTx(ctx context.Context, name string, do txFunc) error {
	s.before()
	return s.leasedTxStore.InTx(ctx, name, do)
}

// saveSplit stores three partitions, and this text as the checkpoint of their listener.
func saveSplit(t *testing.T, db listener.Store, whole string) {
	t.Helper()
	const part = "after 4 with epoch 1"
	for name, text := range map[string]string{"l": whole, "l/partition-0": part, "l/partition-1": part, "l/partition-2": part} {
		var at eventstore.Checkpoint
		require.NoError(t, at.UnmarshalText([]byte(text)))
		require.NoError(t, db.Save(t.Context(), name, at))
	}
}

func resetThrough(ctx context.Context, m *team, store watchedTxStore) error {
	l, err := listener.NewTx(m.client, listener.Config{Name: "l", Stream: "s"}, store, func(context.Context, *txData, eventstore.ResolvedEvent) error { return nil })
	if err != nil {
		return err
	}
	return listener.Reset(ctx, l, m.clear)
}

// A partition that kept its epoch could commit into the empty read model.
func TestResetStopsAllPartitionsAlthoughTheStoreLosesCommits(t *testing.T) {
	const transactions = 9 // of a reset without a fault
	const whole = "after 0 with partitions 3 epochs 1-1 (in use: do not clear)"
	withTeam(t, "tx", func(t *testing.T, m *team) {
		for _, stored := range []string{whole, whole + ", reset 2"} { // the second is from a reset that has crashed
			for kept := range transactions {
				for failover := kept; failover < transactions; failover++ {
					db := newLeasedTxStore()
					saveSplit(t, db, stored)
					var history []txData
					before := func() {
						history = append(history, db.data)
						if len(history) == failover+1 {
							db.data = history[kept]
						}
					}
					require.NoError(t, resetThrough(t.Context(), m, watchedTxStore{db, before}))
					require.Equal(t, eventstore.Start, db.data.checkpoints["l"])
					for number := range 3 {
						at := db.data.checkpoints[fmt.Sprint("l/partition-", number)]
						require.Equal(t, "after 4 with epoch 2", at.String(), "the store has kept %d of %d commits", kept, failover)
					}
				}
			}
		}
	})
}

// loadWatcher calls before ahead of each Load.
type loadWatcher struct {
	*leasedTxStore
	before func()
}

func (s loadWatcher) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	s.before()
	return s.leasedTxStore.Load(ctx, name)
}

// The partitions keep their leases, and get events before they notice that the listener is whole again.
func TestPartitionsRepeatNothingIfTheStoreLosesTheEndOfTheSplit(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		db := newLeasedTxStore()
		var lastWhole txData
		store := loadWatcher{db, func() {
			db.locked(t, func() {
				if db.data.checkpoints["l"] == eventstore.Start {
					lastWhole = db.data
				}
			})
		}}
		l, err := listener.NewTx(m.client, listener.Config{Name: "l", Stream: "s", Partitions: 3}, store, record)
		require.NoError(t, err)
		keepRunning(t, l)
		time.Sleep(10200 * time.Millisecond)

		db.locked(t, func() {
			require.Contains(t, lastWhole.checkpoints, "l/partition-2")
			db.data = lastWhole
		})
		write(t, m.client, 0, 3)
		time.Sleep(time.Minute)
		db.locked(t, func() { require.Equal(t, []int64{0, 1, 2}, db.data.applied) })
	})
}

// The checkpoint is past the event at one read, and at the next the store neither has that checkpoint nor holds the event.
func TestWaitForDoesNotTakeARestoreForTheReleaseOfAnEvent(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		write(t, m.client, 0, 2)
		cfg := listener.Config{Name: "l", Stream: "s", OnFailure: listener.RetryThenHold(1)}
		for loadsBefore := range 4 {
			db := newLeasedTxStore()
			backup := db.data
			r := releases{t, m.client, db.memoryTxStore, cfg}
			r.run(r.failingFor(1))
			loads := 0
			store := loadWatcher{db, func() {
				if loads == loadsBefore {
					db.locked(t, func() { db.data = backup })
				}
				loads++
			}}
			standby, err := listener.NewTx(m.client, cfg, store, record)
			require.NoError(t, err)
			require.ErrorIs(t, waitBriefly(t, standby, "s", 1), context.DeadlineExceeded, "restored after %d loads", loadsBefore)
		}
	})
}

func TestConcurrentResetsOfPartitionsEnd(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		store := watchedTxStore{newLeasedTxStore(), func() { time.Sleep(time.Second) }}
		saveSplit(t, store, "after 0 with partitions 3 epochs 1-1 (in use: do not clear)")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		errs := make([]error, 3)
		var resets sync.WaitGroup
		for i := range errs {
			resets.Go(func() { errs[i] = resetThrough(ctx, m, store) })
			time.Sleep(1300 * time.Millisecond)
		}
		resets.Wait()
		require.Equal(t, make([]error, 3), errs)
	})
}
