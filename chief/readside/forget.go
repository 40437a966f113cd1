package readside

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// ErrInUse is returned by [ReadSides.Forget] if a process still has the read side configured.
var ErrInUse = errors.New("the read side is in use")

// Forget removes a read side from the store, including its checkpoints, its paused state and its list of skipped
// events. Until then, compaction (see chief.Config.KeepEvents) keeps every event that the read side has not handled. If
// you add the same ID again later, it starts as a new read side.
//
// Forget returns [ErrInUse] while any process has the read side in its configuration. If such a process may have
// crashed, Forget waits for up to Config.LeaseTTL. It works without Run, and Config.Sides may be empty.
func (r *ReadSides) Forget(ctx context.Context, id string) error {
	if r.sides[id] != nil {
		return fmt.Errorf("%w: remove %q from this process's configuration first", ErrInUse, id)
	}

	a, err := withReplyTimeout(ctx, r.control.read)
	if err != nil {
		return err
	}
	if a.Sides[id] == nil {
		return fmt.Errorf("%w: %q; the store has %q", ErrUnknownReadSide, id, slices.Sorted(maps.Keys(a.Sides)))
	}
	if err := r.waitUntilUnused(ctx, id); err != nil {
		return err
	}

	// Delete the data first, and the ID last. Otherwise, a retry after an error would fail with "unknown ID".
	if err := r.dropSkipped(ctx, id); err != nil {
		return err
	}
	for number := range a.Shards {
		if err := r.checkpoints.clear(ctx, checkpointName(a, shard{id, number})); err != nil {
			return fmt.Errorf("remove the checkpoint of the read side %q, shard %d: %w", id, number, err)
		}
	}

	_, err = r.update(ctx, func(a *agreement) (bool, error) {
		delete(a.Sides, id)
		return true, nil
	})
	return err
}

// waitUntilUnused waits until every process that was running the read side has exited or timed out. A new heartbeat
// from such a process proves that it is still running, so the wait then fails with ErrInUse.
func (r *ReadSides) waitUntilUnused(ctx context.Context, id string) error {
	if r.cfg.Exclusive {
		return nil
	}

	users := make(map[string]time.Time) // for each process that runs id, the server time of its last heartbeat
	var newest time.Time
	next, start := int64(0), time.Now()
	for isFirst := true; ; isFirst = false {
		isOver := time.Since(start) > r.cfg.LeaseTTL
		for e, err := range r.client.ReadStream(ctx, r.processes.stream, eventstore.At(next), eventstore.RawLinks(), eventstore.RequireLeader(true)) {
			if errors.Is(err, eventstore.ErrStreamNotFound) {
				break
			}
			if err != nil {
				return err
			}

			next = e.Event.Number + 1
			newest = e.Event.Created
			var p process
			switch {
			case json.Unmarshal(e.Event.Data, &p) != nil: // another program may have written this event, so ignore it
			case p.Ended || !slices.Contains(p.Sides, id):
				delete(users, p.Name)
			case isFirst:
				users[p.Name] = e.Event.Created
			default:
				return fmt.Errorf("%w: remove %q from the configuration of process %q first", ErrInUse, id, p.Name)
			}
		}

		maps.DeleteFunc(users, func(_ string, sentAt time.Time) bool { return newest.Sub(sentAt) > r.cfg.LeaseTTL })
		if len(users) == 0 || isOver {
			return nil
		}
		if err := pause.For(ctx, min(pollInterval, r.cfg.LeaseTTL/10)); err != nil {
			return fmt.Errorf("wait until no process is running the read side %q: %w", id, err)
		}
	}
}

// dropSkipped clears the list of events that a read side has skipped, before it is restarted or removed. That list
// protects the events from compaction, and a restart still needs them. So it first tells compaction to keep everything
// until the restart or removal.
func (r *ReadSides) dropSkipped(ctx context.Context, id string) error {
	last, err := r.client.LastEvent(ctx, r.skippedStream(id), eventstore.RawLinks(), eventstore.RequireLeader(true))
	if errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrEventNotFound) {
		return nil
	}
	wrap := func(err error) error { return fmt.Errorf("forget the skipped events of %q: %w", id, err) }
	if err != nil {
		return wrap(err)
	}

	_, err = r.update(ctx, func(a *agreement) (bool, error) {
		if r.sides[id] != nil && !r.hasStarted(a, id) {
			return false, r.notStarted(a, id)
		}
		if a.Sides[id] != nil {
			a.Sides[id].Restarting = true
		}
		return true, nil
	})
	if err != nil {
		return wrap(err)
	}

	if err := r.client.TruncateBefore(ctx, r.skippedStream(id), last.Original().Number+1); err != nil {
		return wrap(err)
	}
	return nil
}
