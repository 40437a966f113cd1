package listener

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/history"
)

// A listener gets partitions by a split, under the lease of its name. That copies its checkpoint to each partition with a new epoch,
// as in "after 5 with epoch 2", and then makes it "after 5 with partitions 8 epochs 2-3", which no listener without partitions accepts.
// A partition commits only while its epoch is in that range, and past the first one: see loadToRun. Reset raises the epochs out of
// the range, and then removes the tag together with the data. If that fails, it extends the range instead.

// layout is what the tag of a listener's checkpoint says. It is zero without partitions.
type layout struct{ partitions, first, last int }

const (
	// Earlier releases quote the checkpoint in an error that advises to clear it.
	layoutTag = "partitions %d epochs %d-%d (in use: do not clear)"
	roundTag  = ", reset %d" // follows layoutTag; see resetTo
	epochTag  = "epoch %d"
)

func layoutOf(stored eventstore.Checkpoint) (in layout) {
	_, tag := checkpoints.SplitTag(stored)
	_, _ = fmt.Sscanf(tag, layoutTag, &in.partitions, &in.first, &in.last) // as a rule there is no tag
	return in
}

func withLayout(at eventstore.Checkpoint, in layout) eventstore.Checkpoint {
	return checkpoints.WithTag(at, fmt.Sprintf(layoutTag, in.partitions, in.first, in.last))
}

func roundOf(stored eventstore.Checkpoint) (round int) {
	_, tag := checkpoints.SplitTag(stored)
	_, _ = fmt.Sscanf(tag, layoutTag+roundTag, new(int), new(int), new(int), &round)
	return round
}

func withRound(stored eventstore.Checkpoint, round int) eventstore.Checkpoint {
	in := layoutOf(stored)
	return checkpoints.WithTag(stored, fmt.Sprintf(layoutTag+roundTag, in.partitions, in.first, in.last, round))
}

// epochOf returns 0 for a checkpoint without an epoch.
func epochOf(stored eventstore.Checkpoint) (epoch int) {
	_, tag := checkpoints.SplitTag(stored)
	_, _ = fmt.Sscanf(tag, epochTag, &epoch)
	return epoch
}

func withEpoch(at eventstore.Checkpoint, epoch int) eventstore.Checkpoint {
	if epoch == 0 {
		return at
	}
	return checkpoints.WithTag(at, fmt.Sprintf(epochTag, epoch))
}

// check returns errCheckpointMoved unless a run that began in this layout may replace a stored checkpoint.
func (in layout) check(stored eventstore.Checkpoint) error {
	_, tag := checkpoints.SplitTag(stored)
	isInLayout := tag == ""
	if in.partitions != 0 {
		epoch := epochOf(stored)
		isInLayout = in.first <= epoch && epoch <= in.last
	}
	if !isInLayout {
		return fmt.Errorf("%w: it is %q now", errCheckpointMoved, stored)
	}
	return nil
}

var (
	// errSplit ends the work under the lease of the listener's name, because its partitions continue.
	errSplit = errors.New("the listener has partitions")
	// errPartitions says that Config.Partitions differs from the stored number.
	errPartitions = fmt.Errorf("%w: the number of partitions cannot change", eventstore.ErrArgument)
	errResetBegun = errors.New("a reset has begun; if its process has ended, call Reset again")
)

// ownCheckpoint is the checkpoint of a listener or a partition, with its note of held events.
type ownCheckpoint struct {
	history.Point
	layout  layout
	epoch   int   // of a partition
	missing error // if it is not nil, Point is where to begin without a checkpoint
}

// loadWhole loads the checkpoint under Config.Name.
func (c *checkpointIDs) loadWhole(ctx context.Context, store Store) (ownCheckpoint, error) {
	p, err := c.loadNoted(ctx, store, c.cfg.Name)
	in := layoutOf(p.Checkpoint)
	switch {
	case errors.Is(err, ErrNoCheckpoint):
		return ownCheckpoint{Point: history.Point{Checkpoint: c.cfg.From}, missing: err}, nil
	case err == nil && in.partitions != 0 && in.partitions != c.cfg.Partitions:
		err = fmt.Errorf("%w from %d to %d: set Config.Partitions to %[2]d, or stop all instances and then call Reset; "+
			"to keep the data, stop the writers, let it catch up, and save the checkpoint of the last event with Store.Save instead",
			errPartitions, in.partitions, c.cfg.Partitions)
	}
	if err != nil {
		return ownCheckpoint{}, fmt.Errorf("load the checkpoint: %w", err)
	}
	p.Checkpoint, _ = checkpoints.SplitTag(p.Checkpoint)
	return ownCheckpoint{Point: p, layout: in}, nil
}

// loadOwn loads the checkpoint that counts for this listener or partition. Before the split, that is the one under Config.Name.
func (c *checkpointIDs) loadOwn(ctx context.Context, store Store) (ownCheckpoint, error) {
	if c.part == nil {
		return c.loadWhole(ctx, store)
	}
	own, err := c.loadWhole(ctx, c.cfg.Store)
	if err != nil || own.layout.partitions == 0 {
		return own, err
	}
	return c.loadPartition(ctx, store, own)
}

// loadPartition continues after loadWhole has returned own.
func (c *checkpointIDs) loadPartition(ctx context.Context, store Store, own ownCheckpoint) (ownCheckpoint, error) { //nolint:gocritic // it changes its copy
	p, err := c.loadNoted(ctx, store, c.checkpointName())
	switch {
	case errors.Is(err, ErrNoCheckpoint):
		own.missing = err
	case err != nil:
		return own, fmt.Errorf("load the checkpoint: %w", err)
	case epochOf(p.Checkpoint) > own.layout.last:
		return own, errResetBegun
	case own.layout.check(p.Checkpoint) != nil: // without transactions, a late save can undo the split
		own.missing = fmt.Errorf("%q has another epoch", p.Checkpoint)
	default:
		own.Point, own.epoch = p, epochOf(p.Checkpoint)
		own.Checkpoint, _ = checkpoints.SplitTag(p.Checkpoint)
	}
	return own, nil
}

// loadToRun is loadOwn for a run, with the layout in which that may commit. A new partition first raises its epoch, and then loads
// the layout again. So a failover that loses the end of the split also loses that epoch, and the partition commits no event that
// the next split would deliver again.
func (f *follower) loadToRun(ctx context.Context, store Store, to sink) (ownCheckpoint, error) {
	own, err := f.sinks.ids.loadOwn(ctx, store)
	if err == nil && own.epoch == own.layout.first && own.epoch < own.layout.last {
		err = to.replace(ctx, func(at eventstore.Checkpoint) (history.Point, error) {
			if at != withEpoch(own.Checkpoint, own.epoch) {
				return own.Point, fmt.Errorf("%w: it is %q now", errCheckpointMoved, at)
			}
			return history.Point{Checkpoint: withEpoch(own.Checkpoint, own.layout.last), Mark: own.Mark}, nil
		})
		if err == nil {
			own, err = f.sinks.ids.loadOwn(ctx, store)
		}
	}
	own.layout.first = min(own.layout.first+1, own.layout.last)
	return own, err
}

// split gives the listener its partitions, in place of handling events.
func (r *run) split(ctx context.Context) error {
	if err := r.holder.probe(ctx); err != nil {
		return err
	}
	var epoch int
	for _, part := range r.parts {
		at, err := r.cfg.Store.Load(ctx, part.checkpointName())
		if err != nil && !errors.Is(err, ErrNoCheckpoint) {
			return err
		}
		epoch = max(epoch, epochOf(at)+2) // a partition of a lost split may still accept the next one
	}
	// If the listener is still whole now, any other split has this epoch or a later one. So no write below can undo its work.
	_, isTx := r.sink.(heldCommitter)
	expect := func(to history.Point) error {
		return r.sink.replace(ctx, func(at eventstore.Checkpoint) (history.Point, error) {
			isUnsaved := at == eventstore.Start && !isTx
			if at != withNote(r.point.Checkpoint, r.holder.note()) && !isUnsaved {
				return to, fmt.Errorf("%w: it is %q now", errCheckpointMoved, at)
			}
			return to, nil
		})
	}
	if err := expect(history.Point{Checkpoint: withNote(r.point.Checkpoint, r.holder.note()), Mark: r.point.Mark}); err != nil {
		return err
	}
	for _, part := range r.parts {
		if err := part.inherit(ctx, r.point, r.holder.set.Load(), epoch); err != nil {
			return err
		}
	}
	for _, part := range r.parts { // a failover of the store may have lost the first ones
		at, err := r.cfg.Store.Load(ctx, part.checkpointName())
		if epochOf(at) != epoch {
			return cmp.Or(err, errCheckpointMoved)
		}
	}
	if err := expect(history.Point{Checkpoint: withLayout(r.point.Checkpoint, layout{len(r.parts), epoch, epoch + 1}), Mark: r.point.Mark}); err != nil {
		return err
	}
	r.cfg.Logger.InfoContext(ctx, "a listener now has partitions", slog.String("listener", r.cfg.Name), slog.Int("partitions", len(r.parts)),
		slog.String("from", r.point.Checkpoint.String()))
	return nil
}

// inherit stores the first checkpoint of a partition, with its share of the held events.
func (l *Listener) inherit(ctx context.Context, at history.Point, held *heldSet, epoch int) error {
	var own []heldEvent
	for _, e := range held.events {
		if partitionOf(e.Key, l.cfg.Partitions) == l.part.number {
			own = append(own, *e)
		}
	}
	var listed heldSet
	for changes := range slices.Chunk(own, maxChanges) {
		var err error
		listed.record, err = l.heldLog.append(ctx, eventstore.Any, listed.record, changes...)
		if err != nil {
			return err
		}
		listed.note = noteOf(&listed)
	}
	to, err := l.sinks.open(l.checkpointName(), l.cfg.Store, nil)
	if err != nil {
		return err
	}
	at.Checkpoint = withEpoch(withNote(at.Checkpoint, listed.note), epoch)
	return to.replace(ctx, func(stored eventstore.Checkpoint) (history.Point, error) {
		if epochOf(stored) >= epoch {
			return at, fmt.Errorf("%w: another instance has split it", errCheckpointMoved)
		}
		return at, nil
	})
}
