package listener

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/goeventstore/eventstore"
)

// resetCheck is how often an idle listener with transactions looks whether another process has reset it.
const resetCheck = time.Second

// Reset starts a read model over. In one transaction, it calls deleteData to delete the model's data and moves the checkpoint back to
// [Config.From]. The listener must come from [NewTx] or [NewTxBatch], and need not be running:
//
//	err := listener.Reset(ctx, l, func(ctx context.Context, tx *pgxstore.Tx) error {
//		_, err := tx.Exec(ctx, "TRUNCATE orders")
//		return err
//	})
//
// The active instance commits nothing from its old checkpoint afterwards. It starts over at once, or after about a second if it is
// idle in another process, and forgets its held and skipped events. Queries see a partial read model until it has caught up;
// see [Listener.CatchUp]. Within that second, its WaitFor still confirms the events from before.
//
// Reset stops all partitions first and then removes them, so the next run may have another [Config.Partitions]. If its process
// crashes in between, they wait until Reset is called again.
//
// In PostgreSQL the transaction is aborted if it sends nothing for [Config.LeaseTTL], so that a failed machine cannot keep the
// tables locked. A statement may take longer.
//
// Reset can be repeated after any error. A handler must not call it, and no patch or replay may be running in another process.
func Reset[T any](ctx context.Context, l *Listener, deleteData func(ctx context.Context, tx T) error) error {
	store, ok := l.cfg.Store.(TxStore[T])
	switch {
	case !ok:
		return l.cfg.invalid("Reset requires NewTx or NewTxBatch with transactions of type %v; otherwise delete the data and call Store.Save",
			reflect.TypeFor[T]())
	case deleteData == nil:
		return l.cfg.invalid("Reset requires a function that deletes the data")
	}
	from := l.cfg.From
	err := l.pauser.whilePaused(ctx, func(ctx context.Context) (err error) {
		if from.IsEnd() {
			from, err = l.endOf(ctx, l.cfg.Stream)
			if err != nil {
				return err
			}
		}
		return resetTo(l.cfg.txContext(ctx), store, l.cfg.Name, from, func(tx T) error { return deleteData(ctx, tx) })
	})
	if err != nil {
		return fmt.Errorf("listener %q: reset: %w", l.cfg.Name, err)
	}
	reportReset(ctx, l, from)
	return nil
}

// resetTo makes the changes of Reset; see layout.go. A failover of the store can lose the last commits, and so let a partition
// continue. So it counts its rounds in the listener's checkpoint, and deletes the data only if the store still has a round in which
// all partitions were stopped from the beginning.
func resetTo[T any](ctx context.Context, store TxStore[T], name string, from eventstore.Checkpoint, deleteData func(T) error) error {
	var found, stopped layout
	var round, stoppedRound int
	for {
		isDone := false
		err := store.InTx(ctx, name, func(tx T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			found, round = layoutOf(at), roundOf(at)
			areStopped := found == stopped && round >= stoppedRound // another Reset may have added rounds
			isDone = areStopped || found.partitions == 0
			if isDone {
				return from, deleteData(tx)
			}
			round++
			return withRound(at, round), nil
		})
		if err == nil && isDone {
			return nil
		}
		wereRunning := false
		if err == nil {
			wereRunning, err = stopPartitions(ctx, store, name, found)
		}
		if err != nil {
			return errors.Join(err, continuePartitions(ctx, store, name, found))
		}
		stopped, stoppedRound = found, round
		if wereRunning {
			stopped = layout{}
		}
	}
}

// stopPartitions raises the epochs of the partitions out of their layout. It leaves an earlier one, which must not become valid
// if the reset fails.
func stopPartitions[T any](ctx context.Context, store TxStore[T], name string, in layout) (wereRunning bool, err error) {
	for number := 0; number < in.partitions && err == nil; number++ {
		err = store.InTx(ctx, inPartition(name, partitionName(number)), func(_ T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			if in.check(at) == nil {
				wereRunning, at = true, withEpoch(at, in.last+1)
			}
			return at, nil
		})
	}
	return wereRunning, err
}

// continuePartitions lets the partitions continue after a reset has failed, also if ctx has ended.
func continuePartitions[T any](ctx context.Context, store TxStore[T], name string, stopped layout) error {
	if stopped.partitions == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastSave)
	defer cancel()
	return store.InTx(ctx, name, func(_ T, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		if layoutOf(at) == stopped { // otherwise the reset has taken effect after all
			at = withLayout(at, layout{stopped.partitions, stopped.first, stopped.last + 1})
		}
		return at, nil
	})
}
