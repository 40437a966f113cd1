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

// split creates the partitions of a listener that has none yet. It runs under the lease of Config.Name, instead of the
// event loop.
//
// It copies the listener's state to each partition with a new epoch, and then stores the layout under Config.Name. That
// last write is the commit point: before it no partition runs, and after it no listener without partitions does.
func (r *run) split(ctx context.Context) error {
	err := r.heldQueue.probe(ctx)
	if err != nil {
		return err
	}

	// Partitions of an earlier split may still be running, for example if a failover has lost its layout. They accept
	// the epoch that was stored with them, and also the next epoch. So the new epoch is two above the highest stored
	// epoch.
	epochs, err := r.storedEpochs(ctx)
	if err != nil {
		return err
	}
	epoch := slices.Max(epochs) + 2

	// Without a lease, another instance may have finished a split before the epochs were read, and its partitions may
	// have handled events. This split would set them back. So it makes sure that the listener still has no partitions.
	// Any other split then has this epoch or a later one, which no write below replaces.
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

	// A failover of the store may have lost the first of those writes and kept the later ones, which came after it.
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

// storedEpochs returns the stored epoch of each partition, or 0 for a partition without a state. Until the split is
// complete, those states are only leftovers, so it does not matter if they are partial.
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

// createPartition stores the first state of a partition, with its share of the held events.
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

// raiseEpoch gives a new partition the epoch in which it commits events, and loads its state again.
//
// A failover can lose the last write of the split after the partition has read it. The listener then has no partitions
// again, and the next split delivers all events after its position. If the partition had committed some in between,
// they would be applied twice. So it first raises its epoch, and then reads the layout again. A failover before that
// read is noticed. A later failover that loses the layout also loses the raised epoch, and the partition's commits are
// rejected.
func (r *Runner) raiseEpoch(ctx context.Context, store settings.Store, to sink, own *states.Own) (states.Own, error) {
	created := checkpoints.State{At: own.At.Checkpoint, Held: own.Held, Epoch: own.Epoch}
	isUnchanged := func(stored checkpoints.State) bool { return stored == created }
	err := to.replace(ctx, own.Expected().Next(own.At, own.Held), isUnchanged)
	if err != nil {
		return states.Own{}, err
	}
	return r.loadOwn(ctx, store)
}
