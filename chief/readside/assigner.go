package readside

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/internal/layout"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/shares"
	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/listener"
)

// assigner gives each shard of this process the job that the agreement asks for. Only the goroutine of Run uses it.
type assigner struct {
	*ReadSides
	logLimit *throttle.Limiter
	hasBegun bool // logHalted was called
}

// step implements shares.Step. After an error, the workers go on. They have leases, so that no other process works on their shards.
func (c *assigner) step(ctx context.Context) (time.Duration, <-chan struct{}, error) {
	err := c.assign(ctx)
	if errors.Is(err, eventstore.ErrClosed) {
		return 0, nil, fmt.Errorf("readside: %w", err)
	}
	if err != nil && ctx.Err() == nil {
		c.report(ctx, err)
	}
	return poll, nil, nil
}

// assign looks for changes by others, and starts and stops workers.
func (c *assigner) assign(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.LeaseTTL)
	defer cancel()
	if _, _, round := c.processes.find(c.cfg.Process); round == 0 || c.processes.life() == 0 {
		return c.processes.problem() // this process does not know the others yet, or has no leases now
	}
	if err := c.checkpoints.tidy(ctx); err != nil {
		return err
	}
	agreed, err := c.control.read(bookkeeping.Mark(ctx))
	if err != nil {
		return err
	}
	if !c.isPartOf(agreed) {
		agreed, err = c.join(ctx)
		if err != nil {
			c.workers.EndAll() // another number of shards may be in use
			return err
		}
	}
	if !c.hasBegun {
		c.hasBegun = true
		c.logHalted(ctx, agreed)
	}
	for id := range c.sides {
		owners := c.processes.owners(id)
		for number := range c.cfg.Shards {
			s := shard{id, number}
			j := jobOf(agreed, s, owners[number] == c.cfg.Process)
			c.workers.Assign(context.WithoutCancel(ctx), s, j, func() shares.Work { return c.newWork(s, j, agreed.of(s).Failure != nil) })
		}
	}
	return nil
}

// logHalted names the shards that are paused or stopped, because a new start does not continue them.
func (c *assigner) logHalted(ctx context.Context, a *agreement) {
	log := c.client.Logger()
	for _, id := range c.processes.self.Sides {
		var paused, stopped []int
		for number := range c.cfg.Shards {
			if about := a.of(shard{id, number}); about.Paused {
				paused = append(paused, number)
			} else if about.Stopped {
				stopped = append(stopped, number)
			}
		}
		if len(paused) > 0 {
			log.LogAttrs(ctx, slog.LevelWarn, "read side has paused shards; resume them with: chief readside resume",
				slog.String("read_side", id), slog.Any("shards", paused))
		}
		if len(stopped) > 0 {
			log.LogAttrs(ctx, slog.LevelWarn, "read side has shards that stopped after a failure; resume them with: chief readside resume",
				slog.String("read_side", id), slog.Any("shards", stopped))
		}
	}
}

// isPartOf reports whether the agreement has the read sides and the number of shards of this process.
func (c *assigner) isPartOf(a *agreement) bool {
	for id := range c.sides {
		if !c.hasStarted(a, id) {
			return false
		}
	}
	return a.Shards == c.cfg.Shards
}

// hasStarted reports whether the processes have agreed on a read side with the number of shards that this one has.
func (r *ReadSides) hasStarted(a *agreement, id string) bool {
	return a.Sides[id] != nil && a.Shards == r.cfg.Shards
}

// join adds the read sides of this process to the agreement. It also changes the number of shards, but not before the last
// process with the old number has ended. New read sides are added in any case, so that compaction waits for them.
func (c *assigner) join(ctx context.Context) (*agreement, error) {
	var mustWait error
	a, err := c.control.update(ctx, func(a *agreement) (isChanged bool, _ error) {
		mustWait = nil
		if other := c.processes.withShards(a.Shards); a.Shards != 0 && a.Shards != c.cfg.Shards && other != "" {
			mustWait = fmt.Errorf("process %q has %d shards, but this one has %d: the read sides wait until that process exits", other, a.Shards, c.cfg.Shards)
		} else if a.Shards != c.cfg.Shards {
			if a.Shards != 0 {
				if err := c.leaveGeneration(ctx, a); err != nil {
					return false, err
				}
			}
			a.Shards, isChanged = c.cfg.Shards, true
		}
		for id, side := range c.sides {
			if a.Sides[id] == nil {
				a.Sides[id], isChanged = new(sideAgreement), true
				for number := 0; side.StartPaused && number < a.Shards; number++ {
					a.set(shard{id, number}, shardAgreement{Paused: true})
				}
			}
		}
		return isChanged, nil
	})
	return a, cmp.Or(err, mustWait)
}

// notStarted returns the error for a read side for which hasStarted is false.
func (r *ReadSides) notStarted(a *agreement, id string) error {
	if other := r.processes.withShards(a.Shards); a.Shards != r.cfg.Shards && other != "" {
		return fmt.Errorf("%w: %q is waiting for process %q to exit, which has %d shards instead of %d", errNotStarted, id, other, a.Shards, r.cfg.Shards)
	}
	return fmt.Errorf("%w: %q; retry in a moment", errNotStarted, id)
}

// leaveGeneration makes all read sides begin where their slowest shard is. The new shards are paused if one of the old
// ones is.
func (r *ReadSides) leaveGeneration(ctx context.Context, a *agreement) error {
	for id, side := range a.Sides {
		paused, slowest := false, eventstore.End
		for number := range a.Shards {
			s := shard{id, number}
			paused = paused || a.of(s).Paused
			at, err := r.savedCheckpoint(ctx, a, s)
			if err != nil {
				return err
			}
			if a.of(s).Restart { // it has not happened yet, and the flag ends with this generation
				at = eventstore.Start
			}
			slowest = ordering.Earlier(slowest, at)
		}
		side.From, side.Shards = slowest, nil
		for number := 0; paused && number < r.cfg.Shards; number++ {
			a.set(shard{id, number}, shardAgreement{Paused: true})
		}
	}
	a.Generation++
	return nil
}

// report logs a problem, at most once a minute.
func (c *assigner) report(ctx context.Context, err error) {
	if c.logLimit.Allow("sharing") {
		c.client.Logger().LogAttrs(ctx, slog.LevelWarn, "read sides cannot coordinate with other processes, retrying",
			slog.Any("err", err))
	}
}

// savedCheckpoint returns where a shard is.
func (r *ReadSides) savedCheckpoint(ctx context.Context, a *agreement, s shard) (eventstore.Checkpoint, error) {
	at, err := r.checkpoints.Load(ctx, checkpointName(a, s))
	if errors.Is(err, listener.ErrNoCheckpoint) {
		return a.Sides[s.side].From, nil
	}
	return at, err
}

// checkpointName returns the name of the checkpoint and the lease of a shard.
func checkpointName(a *agreement, s shard) string {
	return layout.CheckpointName(s.side, a.Generation, s.number)
}
