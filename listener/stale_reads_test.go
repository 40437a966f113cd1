package listener_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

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

// The other instances would miss the new owner of the membership record for a moment, and with it a pause that it has asked for.
func TestAnInstanceThatWasFrozenDoesNotVacateTheMemberRecordOfAnother(t *testing.T) {
	withTeam(t, "tx", func(t *testing.T, m *team) {
		db := newLeasedTxStore()
		var isFrozen atomic.Bool
		store := loadWatcher{db, func() {
			if isFrozen.Load() {
				time.Sleep(time.Minute)
			}
		}}
		l, err := listener.NewTx(m.client, listener.Config{Name: "l", Stream: "s", Partitions: 3}, store, record)
		require.NoError(t, err)
		stop := start(t, l)
		time.Sleep(10 * time.Second)
		isFrozen.Store(true)
		time.Sleep(30 * time.Second)

		var other eventstore.Checkpoint
		require.NoError(t, other.UnmarshalText([]byte(`at 99 with {"id":"0123456789abcdef","ttlMilliseconds":15000,"pauses":true}`)))
		require.NoError(t, db.Save(t.Context(), "l/instance-0", other))
		require.NoError(t, stop())
		db.locked(t, func() { require.Equal(t, other, db.data.checkpoints["l/instance-0"]) })
	})
}
