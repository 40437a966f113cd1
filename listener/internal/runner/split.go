package runner

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/filters"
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
// partitions can. The position stays the same, and so does the filter with which it was reached.
func (s *session) split(ctx context.Context, where filters.Digest) error {
	err := s.heldQueue.probe(ctx)
	if err != nil {
		return err
	}

	epochs, err := s.storedEpochs(ctx)
	if err != nil {
		return err
	}
	epoch := nextEpoch(slices.Max(epochs))

	// isUnsplit tests that nobody else has created the partitions, whose progress we would overwrite. If the store has
	// no leases, another instance may be running this same code.
	unsplit := checkpoints.State{At: s.position(), Held: s.heldQueue.ref()}
	isUnsplit := func(stored checkpoints.State) bool {
		isUnsaved := stored == checkpoints.State{} && !s.cfg.IsTx
		return stored == unsplit || isUnsaved
	}
	// Fail if another instance has already created the partitions. Keep this check after the choice of our epoch.
	// Otherwise we could pick a higher epoch than a concurrent instance, which would let us overwrite its partitions.
	err = s.sink.replace(ctx, states.Entry{State: unsplit, Fingerprint: s.cursor.Point().Fingerprint, Where: where}, isUnsplit)
	if err != nil {
		return err
	}

	for number := range s.cfg.Partitions {
		err = s.createPartition(ctx, number, epoch, where)
		if err != nil {
			return err
		}
	}

	// If the store failed over during the loop above, it may have lost some of the checkpoints that we just wrote. Read
	// them back, and check that every partition has the new epoch.
	epochs, err = s.storedEpochs(ctx)
	if err != nil {
		return err
	}
	if slices.Min(epochs) != epoch || slices.Max(epochs) != epoch {
		return errkind.ErrCheckpointMoved
	}

	layout := checkpoints.Layout{Partitions: s.cfg.Partitions, First: epoch, Last: epoch + 1}
	split := checkpoints.State{At: unsplit.At, Layout: layout, Key: s.cfg.KeyKind()}
	err = s.sink.replace(ctx, states.Entry{State: split, Fingerprint: s.cursor.Point().Fingerprint, Where: where}, isUnsplit)
	if err != nil {
		return err
	}

	s.cfg.Logger.InfoContext(ctx, "a listener now has partitions", slog.String("listener", s.cfg.Name),
		slog.Int("partitions", s.cfg.Partitions), slog.String("from", unsplit.At.String()))
	return nil
}

// nextEpoch returns the epoch (a fencing token) for new partitions. highest is that of the stored ones, or 0.
//
// It leaves a wide gap, because this split may lose a race, or go on after a failover. It then overwrites checkpoints
// under an older layout, and only their epoch keeps them from being used. Each failed reset admits one more epoch.
func nextEpoch(highest int) int {
	const first, gap = 2, 1000
	if highest == 0 {
		return first
	}
	return highest + gap
}

// storedEpochs returns the epoch in each partition's stored checkpoint, or 0 if it has none.
func (s *session) storedEpochs(ctx context.Context) ([]int, error) {
	epochs := make([]int, s.cfg.Partitions)
	for number := range epochs {
		stored, err := states.Reload(ctx, s.cfg.Store, settings.InPartition(s.cfg.Name, number))
		if err != nil && !errors.Is(err, errkind.ErrNoCheckpoint) {
			return nil, err
		}
		epochs[number] = stored.Epoch
	}
	return epochs, nil
}

// createPartition stores a partition's first checkpoint, so that it starts where the unpartitioned listener stopped.
func (s *session) createPartition(ctx context.Context, number, epoch int, where filters.Digest) error {
	part := s.cfg.ForPartition(number)
	ref, err := held.NewLog(part).Inherit(ctx, s.heldQueue.set.Load())
	if err != nil {
		return err
	}

	to, err := s.sinks.open(part.CheckpointName(), s.cfg.Store, s.caller)
	if err != nil {
		return err
	}
	state := checkpoints.State{At: s.position(), Held: ref, Epoch: epoch}
	first := states.Entry{State: state, Fingerprint: s.cursor.Point().Fingerprint, Where: where}
	return to.replace(ctx, first, func(stored checkpoints.State) bool { return stored.Epoch < epoch })
}

// raiseEpoch makes sure that a new partition stops if a database failover undoes its creation. Otherwise it would run
// alongside its replacement, and events would be applied twice. See docs/maintainers/listener.md, "Partitions: epochs".
func (s *session) raiseEpoch(own *states.Own) (states.Own, error) {
	// Increment our stored epoch, a fencing token that each of our commits checks. A failover loses the newest writes
	// first. So it cannot undo this partition's creation without also undoing the increment, which stops our commits.
	created := checkpoints.State{At: own.At.Checkpoint, Held: own.Held, Epoch: own.Epoch}
	isUnchanged := func(stored checkpoints.State) bool { return stored == created }
	raised := own.Expected().Next(own.At, own.Held)
	raised.Where = own.StoredWhere
	err := s.sink.replace(s.deliveryCtx, raised, isUnchanged)
	if err != nil {
		return states.Own{}, err
	}
	// Reload, to check that this partition still exists. A failover just before our write may have undone its creation.
	return s.loadOwn()
}
