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
// It copies the listener's state to each partition with a new epoch (a generation number), and then stores the
// partition layout under Config.Name. That last write is the commit point. Before it only the unpartitioned listener
// can run, and after it only the partitions can.
func (r *run) split(ctx context.Context) error {
	err := r.heldQueue.probe(ctx)
	if err != nil {
		return err
	}

	// Choose an epoch (generation number) for the new partitions that shuts out any earlier ones. Earlier partitions
	// may still be running, for example if a failover made the store forget that the listener was partitioned. A
	// running partition accepts its stored epoch, and also that epoch plus one. So we take the highest stored epoch
	// plus two.
	epochs, err := r.storedEpochs(ctx)
	if err != nil {
		return err
	}
	epoch := slices.Max(epochs) + 2

	// Check that the listener still has no partitions. Without a lease, another instance may be creating them too. If
	// that instance finished before storedEpochs ran, we chose a higher epoch (generation number) and would overwrite
	// its partitions' progress, so we must stop here. An instance that finishes after this check is safe: its epoch is
	// at least as high as the one we chose, and createPartition overwrites only lower epochs.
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

// storedEpochs returns the stored epoch (generation number) of each partition, or 0 for a partition without a state. It
// tolerates states that this release cannot fully decode. We are still creating the partitions, so such a state can
// only be left over from an earlier partitioning, and will be overwritten.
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

// raiseEpoch increments a new partition's stored epoch (generation number), which each of its commits checks. It then
// reloads the partition's state and the layout (the stored entry that says that the listener has partitions).
//
// A new partition must do this before it commits events, in case a store failover loses the layout after the partition
// has read it. The partitions would then be created again at the old position, and would apply committed events twice.
//
// If the layout is lost before the reload, the reload notices. If it is lost later, the incremented epoch is lost too,
// because it was written after the layout. The partition's commits then fail.
func (r *Runner) raiseEpoch(ctx context.Context, store settings.Store, to sink, own *states.Own) (states.Own, error) {
	created := checkpoints.State{At: own.At.Checkpoint, Held: own.Held, Epoch: own.Epoch}
	isUnchanged := func(stored checkpoints.State) bool { return stored == created }
	err := to.replace(ctx, own.Expected().Next(own.At, own.Held), isUnchanged)
	if err != nil {
		return states.Own{}, err
	}
	return r.loadOwn(ctx, store)
}
