package readside

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/goeventstore/eventstore"
)

// ImportedShard is the progress that a shard takes over from another system.
type ImportedShard struct {
	From   eventstore.Checkpoint // in $all; the handler never receives earlier events
	Paused bool
}

// Import sets the checkpoints and paused states of read sides that another system has been running, as "chief import"
// does. sides maps the ID of each read side to all of its shards. Only the Service and Shards fields of cfg are used.
//
// Each call overwrites the result of the previous one, until the service's read sides have run on a store with events.
// From then on, Import only adds new read sides, and only if the number of shards is unchanged. It returns the IDs of
// the read sides that it left unchanged.
func Import(ctx context.Context, client *eventstore.Client, cfg Config, sides map[string][]ImportedShard) (unchanged []string, err error) {
	r, err := New(client, Config{Service: cfg.Service, Shards: cfg.Shards})
	if err != nil {
		return nil, err
	}
	for id, shards := range sides {
		if !validID.MatchString(id) || len(shards) != r.cfg.Shards {
			return nil, fmt.Errorf("%w: readside: the read side %q needs a valid ID and %d shards, got %d", eventstore.ErrArgument, id, r.cfg.Shards, len(shards))
		}
	}

	hasRun, err := r.hasRun(ctx)
	if err != nil {
		return nil, err
	}

	// Store the shard count before any checkpoint, because a checkpoint is only valid for one shard count. Otherwise,
	// an interrupted import could leave checkpoints that do not match the stored count.
	a, err := r.control.update(ctx, func(a *agreement) (bool, error) {
		isInUse := a.Shards != 0 && hasRun
		if len(sides) == 0 || a.Shards == r.cfg.Shards || isInUse {
			return false, nil
		}
		if a.Shards != 0 {
			if err := r.startNextGeneration(ctx, a); err != nil {
				return false, err
			}
		}
		a.Shards = r.cfg.Shards
		return true, nil
	})
	if err != nil {
		return nil, err
	}

	for id := range a.Sides {
		if sides[id] != nil || hasRun {
			continue
		}
		// This read side is already stored, but missing from this import. Reset it to the first event.
		shards := make([]ImportedShard, a.Shards)
		for number := range shards {
			shards[number].Paused = a.of(shard{id, number}).Paused
		}
		if err := r.importSide(ctx, a, id, shards); err != nil {
			return nil, err
		}
	}

	for _, id := range slices.Sorted(maps.Keys(sides)) {
		isInUse := hasRun && a.Sides[id] != nil
		if isInUse || a.Shards != r.cfg.Shards {
			unchanged = append(unchanged, id)
		} else if err := r.importSide(ctx, a, id, sides[id]); err != nil {
			return nil, err
		}
	}
	return unchanged, nil
}

// hasRun reports whether any process may ever have delivered an event to a handler. A process that exited before the
// first event was stored does not count, because it had nothing to deliver.
func (r *ReadSides) hasRun(ctx context.Context) (bool, error) {
	last, err := r.client.ReadEvent(ctx, r.processes.stream, eventstore.End, eventstore.RawLinks(), eventstore.RequireLeader(true))
	if errors.Is(err, eventstore.ErrStreamNotFound) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	var p process
	if isProcess := json.Unmarshal(last.Event.Data, &p) == nil; !isProcess || !p.Ended {
		return true, nil
	}

	prefix := eventstore.StreamPrefix(r.cfg.Service + "-")
	for first, err := range r.client.ReadStream(ctx, eventstore.AllStreams, eventstore.Start, prefix, eventstore.RawLinks(), eventstore.RequireLeader(true)) {
		return err == nil && !first.Event.Created.After(last.Event.Created), err
	}
	return false, nil
}

// importSide stores the checkpoints and paused states of one read side. It registers the ID last, because a later
// import may skip registered IDs. An interrupted import would then never be completed.
func (r *ReadSides) importSide(ctx context.Context, before *agreement, id string, shards []ImportedShard) error {
	for number, s := range shards {
		if err := r.checkpoints.Save(ctx, checkpointName(before, shard{id, number}), s.From); err != nil {
			return fmt.Errorf("store the checkpoint of the read side %q, shard %d: %w", id, number, err)
		}
	}

	_, err := r.control.update(ctx, func(a *agreement) (bool, error) {
		if a.Generation != before.Generation {
			return false, fmt.Errorf("a process changed the number of shards to %d during the import of read side %q: stop it and rerun the import", a.Shards, id)
		}
		a.Sides[id] = new(sideAgreement)
		for number, s := range shards {
			a.set(shard{id, number}, shardAgreement{Paused: s.Paused})
		}
		return true, nil
	})
	return err
}
