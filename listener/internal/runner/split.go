package runner

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// split divides an unpartitioned listener into partitions. It runs with the lease for the listener as a whole, and
// handles no events.
//
// It first copies the listener's checkpoint to each partition, and then marks the listener as partitioned in the store.
// That last write is the commit point. Before it only the unpartitioned listener can run, and after it only the
// partitions can.
func (r *run) split(ctx context.Context) error {
	err := r.heldQueue.probe(ctx)
	if err != nil {
		return err
	}

	// Old partitions may still be running, for example if a failover made the store forget about them. To fence them
	// off, give ours a higher generation number, or epoch. Each partition increments its epoch on its first start, and
	// an old one may be just about to do so. Adding two keeps us ahead even then.
	epochs, err := r.storedEpochs(ctx)
	if err != nil {
		return err
	}
	epoch := slices.Max(epochs) + 2

	// If the store has no leases, two instances can get here at once. Check that the other one has not partitioned the
	// listener already, or we would overwrite the progress of its partitions.
	//
	// Keep this check after the choice of epoch. In the reverse order, the other instance could finish right after the
	// check. We would then read its epoch and pick a higher one, and a higher epoch may overwrite a lower one.
	unsplit := checkpoints.State{At: r.point.Checkpoint, Held: r.heldQueue.ref()}
	isUnsplit := func(stored checkpoints.State) bool {
		isUnsaved := stored == checkpoints.State{} && !r.cfg.IsTx
		return stored == unsplit || isUnsaved
	}
	err = r.sink.replace(ctx, states.Entry{State: unsplit, Mark: r.point.Mark}, isUnsplit)
	if err != nil {
		return err
	}

	for number := range r.cfg.Partitions {
		err = r.createPartition(ctx, number, epoch)
		if err != nil {
			return err
		}
	}

	// If the store failed over during the loop above, it may have lost some of the checkpoints that we just wrote. Read
	// them back, and check that every partition has the new epoch.
	epochs, err = r.storedEpochs(ctx)
	if err != nil {
		return err
	}
	if slices.Min(epochs) != epoch || slices.Max(epochs) != epoch {
		return errkind.ErrCheckpointMoved
	}

	layout := checkpoints.Layout{Partitions: r.cfg.Partitions, First: epoch, Last: epoch + 1}
	split := checkpoints.State{At: unsplit.At, Layout: layout, Key: r.cfg.KeyKind()}
	err = r.sink.replace(ctx, states.Entry{State: split, Mark: r.point.Mark}, isUnsplit)
	if err != nil {
		return err
	}

	r.cfg.Logger.InfoContext(ctx, "a listener now has partitions", slog.String("listener", r.cfg.Name),
		slog.Int("partitions", r.cfg.Partitions), slog.String("from", unsplit.At.String()))
	return nil
}

// storedEpochs returns the epoch, or generation number, in each partition's stored checkpoint, or 0 if it has none. A
// checkpoint that we cannot fully decode is not an error. It is left over from old partitions, and we are about to
// overwrite it.
func (r *run) storedEpochs(ctx context.Context) ([]int, error) {
	epochs := make([]int, r.cfg.Partitions)
	for number := range epochs {
		stored, err := states.Reload(ctx, r.cfg.Store, settings.InPartition(r.cfg.Name, number))
		if err != nil && !errors.Is(err, errkind.ErrNoCheckpoint) {
			return nil, err
		}
		epochs[number] = stored.Epoch
	}
	return epochs, nil
}

// createPartition stores a partition's first checkpoint. If events were postponed after a handler failure, the
// partition takes over those with its keys.
func (r *run) createPartition(ctx context.Context, number, epoch int) error {
	part := r.cfg.ForPartition(number)
	ref, err := held.NewLog(part).Inherit(ctx, r.heldQueue.set.Load())
	if err != nil {
		return err
	}

	to, err := r.sinks.open(part.CheckpointName(), r.cfg.Store)
	if err != nil {
		return err
	}
	first := states.Entry{State: checkpoints.State{At: r.point.Checkpoint, Held: ref, Epoch: epoch}, Mark: r.point.Mark}
	return to.replace(ctx, first, func(stored checkpoints.State) bool { return stored.Epoch < epoch })
}

// raiseEpoch increments the epoch, a generation number in a new partition's checkpoint. The partition can commit events
// only while the database has the incremented number.
//
// This stops the partition if a database failover loses the record that says the listener has partitions. Such a
// failover loses the increment too, because it was written later. If the partition kept running, its replacement would
// apply the same events again. See docs/maintainers/listener.md, "Partitions: epochs".
func (r *Runner) raiseEpoch(ctx context.Context, store settings.Store, to sink, own *states.Own) (states.Own, error) {
	created := checkpoints.State{At: own.At.Checkpoint, Held: own.Held, Epoch: own.Epoch}
	isUnchanged := func(stored checkpoints.State) bool { return stored == created }
	err := to.replace(ctx, own.Expected().Next(own.At, own.Held), isUnchanged)
	if err != nil {
		return states.Own{}, err
	}
	// The database has a separate record that says the listener has partitions. A failover just before the write above
	// may have lost that record. Read it again, so that the caller stops this partition if it is gone.
	return r.loadOwn(ctx, store)
}
