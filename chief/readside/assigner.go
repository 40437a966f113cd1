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

// assigner starts and stops this process's workers, one for each shard that the process owns and that has work to do.
// An assigner is used only by the goroutine that calls Run.
type assigner struct {
	*ReadSides
	logLimit        *throttle.Limiter
	hasLoggedHalted bool // the startup warnings about paused and stopped shards have been logged
}

// step starts and stops workers as needed, and returns how long to wait before the next step. It fails only if the
// client is closed, and logs other errors. The workers can safely keep running then, because each holds a lease that
// stops other processes from doing the same work.
func (c *assigner) step(ctx context.Context) (time.Duration, <-chan struct{}, error) {
	err := c.assign(ctx)
	if errors.Is(err, eventstore.ErrClosed) {
		return 0, nil, fmt.Errorf("readside: %w", err)
	}
	if err != nil && ctx.Err() == nil {
		c.report(ctx, err)
	}
	return pollInterval, nil, nil
}

// assign reads the state that all processes share, and starts and stops workers to match it.
func (c *assigner) assign(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.LeaseTTL)
	defer cancel()

	if _, _, round := c.processes.find(c.cfg.Process); round == 0 || c.processes.currentEpoch() == 0 {
		// Assign no work until we have read the other processes' heartbeats and our own is up to date. Report why the
		// heartbeats failed, if they did.
		return c.processes.lastError()
	}
	if err := c.checkpoints.releaseUnused(ctx); err != nil {
		return err
	}

	agreed, err := c.control.read(bookkeeping.Mark(ctx))
	if err != nil {
		return err
	}
	if !c.hasJoined(agreed) {
		agreed, err = c.join(ctx)
		if err != nil {
			// Stop all workers. Other processes may be dividing the events into a different number of shards, so both
			// they and we could handle the same event.
			c.workers.EndAll()
			return err
		}
	}

	if !c.hasLoggedHalted {
		c.hasLoggedHalted = true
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

// logHalted warns at startup about shards that are paused or stopped, because restarting a process does not resume
// them.
func (c *assigner) logHalted(ctx context.Context, a *agreement) {
	log := c.client.Logger()
	for _, id := range c.processes.self.Sides {
		var paused, stopped []int
		for number := range c.cfg.Shards {
			if state := a.of(shard{id, number}); state.Paused {
				paused = append(paused, number)
			} else if state.Stopped {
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

// hasJoined reports whether a, the state shared by all processes, already matches this process's configuration.
func (c *assigner) hasJoined(a *agreement) bool {
	for id := range c.sides {
		if !c.hasStarted(a, id) {
			return false
		}
	}
	return a.Shards == c.cfg.Shards
}

// hasStarted reports whether the read side id can run here. For that, the state shared by all processes (a) must list
// it, and must have the same number of shards as our configuration.
func (r *ReadSides) hasStarted(a *agreement, id string) bool {
	return a.Sides[id] != nil && a.Shards == r.cfg.Shards
}

// join adds this process's read sides and shard count to the state shared by all processes. If a running process still
// uses the previous shard count, join keeps that count and returns an error.
func (c *assigner) join(ctx context.Context) (*agreement, error) {
	var mustWait error
	a, err := c.control.update(ctx, func(a *agreement) (isChanged bool, _ error) {
		mustWait = nil
		if other := c.processes.withShards(a.Shards); a.Shards != 0 && a.Shards != c.cfg.Shards && other != "" {
			mustWait = fmt.Errorf("process %q has %d shards, but this one has %d: the read sides wait until that process exits", other, a.Shards, c.cfg.Shards)
		} else if a.Shards != c.cfg.Shards {
			if a.Shards != 0 {
				if err := c.startNextGeneration(ctx, a); err != nil {
					return false, err
				}
			}
			a.Shards = c.cfg.Shards
			isChanged = true
		}

		// Register new read sides even if they cannot start yet. Otherwise, compaction could remove their events.
		for id, side := range c.sides {
			if a.Sides[id] == nil {
				a.Sides[id] = new(sideAgreement)
				isChanged = true
				for number := 0; side.StartPaused && number < a.Shards; number++ {
					a.set(shard{id, number}, shardAgreement{Paused: true})
				}
			}
		}
		return isChanged, nil
	})
	return a, cmp.Or(err, mustWait)
}

// notStarted returns an error that tells an operator why the read side id has not started yet.
func (r *ReadSides) notStarted(a *agreement, id string) error {
	if other := r.processes.withShards(a.Shards); a.Shards != r.cfg.Shards && other != "" {
		return fmt.Errorf("%w: %q is waiting for process %q to exit, which has %d shards instead of %d", errNotStarted, id, other, a.Shards, r.cfg.Shards)
	}
	return fmt.Errorf("%w: %q; retry in a moment", errNotStarted, id)
}

// startNextGeneration gives each read side new shards after the shard count has changed. The new shards all start where
// the slowest old shard was, so that no event is missed. If any old shard was paused, all new ones are paused.
func (r *ReadSides) startNextGeneration(ctx context.Context, a *agreement) error {
	for id, side := range a.Sides {
		paused, slowest := false, eventstore.End
		for number := range a.Shards {
			s := shard{id, number}
			paused = paused || a.of(s).Paused
			at, err := r.savedCheckpoint(ctx, a, s)
			if err != nil {
				return err
			}
			// Apply a pending move now, because the request is discarded along with the old shards.
			if request := a.of(s); request.Restart || request.End {
				if at, err = r.destination(ctx, request); err != nil {
					return err
				}
			}
			slowest = ordering.Earlier(slowest, at)
		}

		side.From = slowest
		side.Shards = nil
		for number := 0; paused && number < r.cfg.Shards; number++ {
			a.set(shard{id, number}, shardAgreement{Paused: true})
		}
	}

	a.Generation++
	return nil
}

// report logs a failure to coordinate with the other processes, at most once a minute.
func (c *assigner) report(ctx context.Context, err error) {
	if c.logLimit.Allow("sharing") {
		c.client.Logger().LogAttrs(ctx, slog.LevelWarn, "read sides cannot coordinate with other processes, retrying",
			slog.Any("err", err))
	}
}

// savedCheckpoint returns the checkpoint stored for s. If there is none, it returns the position where s should start.
func (r *ReadSides) savedCheckpoint(ctx context.Context, a *agreement, s shard) (eventstore.Checkpoint, error) {
	at, err := r.checkpoints.Load(ctx, checkpointName(a, s))
	if errors.Is(err, listener.ErrNoCheckpoint) {
		return a.Sides[s.side].From, nil
	}
	return at, err
}

// checkpointName returns the name under which a shard's checkpoint is stored. The shard's lease uses the same name.
func checkpointName(a *agreement, s shard) string {
	return layout.CheckpointName(s.side, a.Generation, s.number)
}
