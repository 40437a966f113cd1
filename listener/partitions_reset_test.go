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
