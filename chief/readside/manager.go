package readside

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/layout"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// AllShards can be passed instead of a shard number to select all shards of a read side.
const AllShards = -1

// Errors returned by the methods that manage read sides. These methods require that [ReadSides.Run] is running in some
// process. [ReadSides.Pause] and [ReadSides.Replay] require that it is running on the same ReadSides.
var (
	ErrUnknownReadSide = errors.New("no such read side")
	ErrUnknownShard    = errors.New("no such shard")
	// ErrNothingFails is returned by [ReadSides.Skip] if there is no failing event to skip.
	ErrNothingFails = errors.New("the read handler does not fail for any event")

	errNotStarted = errors.New("the read side has not started yet")
)

// shards validates a read side ID and a shard number, which may be AllShards, and returns the selected shards.
func (r *ReadSides) shards(id string, number int) ([]shard, error) {
	if r.sides[id] == nil {
		return nil, fmt.Errorf("%w: %q", ErrUnknownReadSide, id)
	}

	if number != AllShards {
		if number < 0 || number >= r.cfg.Shards {
			return nil, fmt.Errorf("%w: the read side %q has shards 0 to %d, got %d", ErrUnknownShard, id, r.cfg.Shards-1, number)
		}
		return []shard{{id, number}}, nil
	}

	all := make([]shard, r.cfg.Shards)
	for i := range all {
		all[i] = shard{id, i}
	}
	return all, nil
}

// change applies an operator's command, such as a pause, to the stored state of the given shards. Every process will
// see the result. All the shards must belong to the same read side.
func (r *ReadSides) change(ctx context.Context, shards []shard, change func(*sideAgreement, *shardAgreement)) (*agreement, error) {
	defer r.workers.Wake()
	return r.update(ctx, func(a *agreement) (bool, error) {
		if !r.hasStarted(a, shards[0].side) {
			return false, r.notStarted(a, shards[0].side)
		}
		for _, s := range shards {
			state := a.of(s)
			change(a.Sides[s.side], &state)
			a.set(s, state)
		}
		return true, nil
	})
}

// Pause pauses one shard of a read side, or [AllShards], in whichever process owns it. It returns once no event is
// being handled. The shard stays paused until [ReadSides.Resume] is called, even across restarts.
func (r *ReadSides) Pause(ctx context.Context, id string, number int) error {
	shards, err := r.shards(id, number)
	if err != nil {
		return err
	}

	a, err := r.change(ctx, shards, func(_ *sideAgreement, state *shardAgreement) { state.Paused = true })
	if err != nil {
		return err
	}

	// A worker holds its shard's lease while it handles events, so getting the lease proves that it has stopped.
	for _, s := range shards {
		lease, err := r.checkpoints.Acquire(ctx, checkpointName(a, s), componentManager, 0)
		if err != nil {
			return fmt.Errorf("wait until shard %d is paused: %w", s.number, err)
		}
		release(ctx, lease)
	}
	return nil
}

// Resume resumes one paused or stopped shard, or [AllShards]. A failing event is retried immediately instead of after
// its backoff.
func (r *ReadSides) Resume(ctx context.Context, id string, number int) error {
	shards, err := r.shards(id, number)
	if err != nil {
		return err
	}

	_, err = r.change(ctx, shards, func(side *sideAgreement, state *shardAgreement) {
		state.Paused = false
		state.Stopped = false
		side.Resumes++
	})
	return err
}

// Restart moves one shard, or [AllShards], back to its oldest event that compaction has not removed, and returns once
// that has taken effect. A paused shard stays paused. With AllShards, the list of skipped events is cleared, because
// they will be redelivered.
func (r *ReadSides) Restart(ctx context.Context, id string, number int) error {
	if r.sides[id] != nil && number == AllShards {
		if err := r.dropSkipped(ctx, id); err != nil {
			return err
		}
	}
	return r.move(ctx, id, number, func(side *sideAgreement, state *shardAgreement) {
		state.Restart = true
		state.End = false
		side.Restarting = side.Restarting && number != AllShards
	})
}

// MoveToEnd moves one shard, or [AllShards], to the end of the log, so that the handler receives only events that are
// stored from now on. Use it for a read model that already has the earlier ones. A paused shard stays paused. A
// call that overlaps another can use the end that the first one found.
func (r *ReadSides) MoveToEnd(ctx context.Context, id string, number int) error {
	return r.move(ctx, id, number, func(_ *sideAgreement, state *shardAgreement) {
		state.Restart = false
		state.End = true
	})
}

// move asks the processes that run the selected shards to move their checkpoints to the start or the end, and waits
// until they have done so. The change function says which of the two.
func (r *ReadSides) move(ctx context.Context, id string, number int, change func(*sideAgreement, *shardAgreement)) error {
	shards, err := r.shards(id, number)
	if err != nil {
		return err
	}

	_, err = r.change(ctx, shards, change)
	if err != nil {
		return err
	}

	return r.waitUntil(ctx, shards, func(state shardAgreement) bool { return !state.Restart && !state.End })
}

// Skip moves one shard, or [AllShards], past its failing event without calling the handler, and returns once that has
// taken effect. It returns [ErrNothingFails] if no event is failing. A paused shard stays paused. The event is kept for
// [ReadSides.Replay]. A change of Config.Shards discards a request that has not taken effect yet.
func (r *ReadSides) Skip(ctx context.Context, id string, number int) error {
	shards, err := r.shards(id, number)
	if err != nil {
		return err
	}

	var failing []shard
	_, err = r.update(ctx, func(a *agreement) (bool, error) {
		failing = nil
		for _, s := range shards {
			if state := a.of(s); state.Failure != nil && state.Failure.Entity != "" {
				state.Skip = fmt.Sprintf("%d@%s-%s", state.Failure.Revision-1, r.cfg.Service, state.Failure.Entity)
				a.set(s, state)
				failing = append(failing, s)
			}
		}
		return len(failing) > 0, nil
	})
	if err != nil {
		return err
	}
	if len(failing) == 0 {
		return fmt.Errorf("skip an event of %q: %w", id, ErrNothingFails)
	}

	r.workers.Wake()
	return r.waitUntil(ctx, failing, func(state shardAgreement) bool { return state.Skip == "" })
}

// replyTimeout is how long an operator's command waits for the event store to respond.
const replyTimeout = 5 * time.Second

var errNoReply = errors.New("the event store did not respond")

// withReplyTimeout calls do with a short timeout, so that an operator gets a clear error if the event store does not
// respond.
func withReplyTimeout[T any](ctx context.Context, do func(context.Context) (T, error)) (T, error) {
	short, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	result, err := do(short)
	if err != nil && short.Err() != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w within %v: %w", errNoReply, replyTimeout, err)
	}
	return result, err
}

// update changes the state that all processes share. It has a short timeout, because an operator is waiting.
func (r *ReadSides) update(ctx context.Context, change func(*agreement) (bool, error)) (*agreement, error) {
	return withReplyTimeout(ctx, func(ctx context.Context) (*agreement, error) { return r.control.update(ctx, change) })
}

// waitUntil polls the stored state of the given shards until isDone is true for all of them.
func (r *ReadSides) waitUntil(ctx context.Context, shards []shard, isDone func(shardAgreement) bool) error {
	for {
		a, err := r.control.read(ctx)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(shards, func(s shard) bool { return !isDone(a.of(s)) }) {
			return nil
		}

		if err := pause.For(ctx, 100*time.Millisecond); err != nil {
			return fmt.Errorf("the change is stored but has not taken effect yet: %w", err)
		}
	}
}

// Skipped returns up to limit of the events that a read side has skipped, oldest first. A limit of 0 returns all of
// them.
func (r *ReadSides) Skipped(ctx context.Context, id string, limit int) ([]*chiefpb.SkippedEvent, error) {
	if r.sides[id] == nil {
		return nil, fmt.Errorf("%w: %q", ErrUnknownReadSide, id)
	}

	var skipped []*chiefpb.SkippedEvent
	for f, err := range listener.Failures(ctx, r.client, r.skippedStream(id)) {
		if err != nil {
			return nil, err
		}
		if limit > 0 && len(skipped) == limit {
			break
		}
		skipped = append(skipped, &chiefpb.SkippedEvent{
			EntityId:       layout.EntityOf(f.Stream),
			RevisionNumber: uint32(f.Number + 1),
			Attempts:       uint32(f.Attempts),
			Error:          f.Error,
		})
	}
	return skipped, nil
}

// Replay redelivers the skipped events of a read side, and returns how many were handled and how many failed again.
// Those that failed are kept.
func (r *ReadSides) Replay(ctx context.Context, id string) (handled, failed int, err error) {
	side := r.sides[id]
	if side == nil {
		return 0, 0, fmt.Errorf("%w: %q", ErrUnknownReadSide, id)
	}

	lease, err := r.checkpoints.Acquire(ctx, id+"~replay", componentManager+uuid.NewString(), 0)
	if err != nil {
		return 0, 0, fmt.Errorf("wait for another replay of %q: %w", id, err)
	}
	defer release(ctx, lease)

	l, err := listener.New(r.client, listener.Config{
		Name:      id,
		Stream:    eventstore.AllStreams,
		Store:     r.checkpoints,
		OnFailure: listener.RetryThenPark(1, r.skippedStream(id)),
	}, func(ctx context.Context, e eventstore.ResolvedEvent) error {
		if err := lease.Renew(ctx); err != nil {
			return err
		}
		return r.callHandler(ctx, side, e)
	})
	if err != nil {
		return 0, 0, err
	}

	handled, err = l.ReplayFailed(ctx)
	return handled, int(l.Status().Failures), err
}
