package listener

import (
	"context"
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
	err := l.pauser.whilePaused(ctx, func(ctx context.Context, _ eventstore.Checkpoint) (err error) {
		if from.IsEnd() {
			from, err = l.endOf(ctx, l.cfg.Stream)
			if err != nil {
				return err
			}
		}
		return store.InTx(ctx, l.cfg.Name, func(tx T, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) { return from, deleteData(ctx, tx) })
	})
	if err != nil {
		return fmt.Errorf("listener %q: reset: %w", l.cfg.Name, err)
	}
	reportReset(ctx, l.tracker, from)
	return nil
}
