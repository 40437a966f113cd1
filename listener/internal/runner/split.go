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
// It first copies the listener's checkpoint to each partition, with a new generation number (epoch). It then marks the
// listener as partitioned in the store. That last write is the commit point. Before it only the unpartitioned listener
// can run, and after it only the partitions can.
func (r *run) split(ctx context.Context) error {
	err := r.heldQueue.probe(ctx)
	if err != nil {
		return err
	}

	// Old partitions may still be running, for example if a failover made the store forget about the partitioning.
	// Fence them off with a new epoch (generation number). A partition raises its own epoch by one when it first
	// starts, so the highest stored epoch plus one may be in use too. Hence plus two.
	epochs, err := r.storedEpochs(ctx)
	if err != nil {
		return err
	}
	epoch := slices.Max(epochs) + 2

	// Without leases, another instance may have just created the partitions and started them. We would overwrite their
	// progress, so check that the listener is still unpartitioned.
	//
	// Check only after choosing the epoch, the generation number for our partitions. An instance that chooses later
	// gets at least the same number, and we overwrite only partitions with a lower one.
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

	// Read the partitions back, and check that each has the new epoch (generation number). If the store failed over
	// during the loop above, it may have lost the partitions that we had already written.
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

// storedEpochs returns each partition's stored generation number, or 0 if it has none. It accepts a state that this
// release cannot fully decode. The listener is only now being partitioned, so such a state is left over from an earlier
// partitioning, and we will overwrite it.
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

// raiseEpoch increments a new partition's stored generation number, and reloads its state. A partition must do this
// before it commits any events.
//
// A database failover could lose the record that says the listener is partitioned. The partitions would then be created
// again at the old position, and repeat whatever we commit. So we must not commit once that record is lost.
//
// A failover loses only the most recent writes. If it loses that record, it also loses our later increment, without
// which our commits are refused. If the failover came before the increment, the reload finds the record missing.
func (r *Runner) raiseEpoch(ctx context.Context, store settings.Store, to sink, own *states.Own) (states.Own, error) {
	created := checkpoints.State{At: own.At.Checkpoint, Held: own.Held, Epoch: own.Epoch}
	isUnchanged := func(stored checkpoints.State) bool { return stored == created }
	err := to.replace(ctx, own.Expected().Next(own.At, own.Held), isUnchanged)
	if err != nil {
		return states.Own{}, err
	}
	return r.loadOwn(ctx, store)
}
