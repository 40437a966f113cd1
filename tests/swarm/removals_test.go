package swarm

import (
	"context"
	"errors"
	"fmt"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener"
)

// This file checks both directions of the rule for removed events. A listener of a single stream passes none of them
// unless it has AllowTruncated, and ends with ErrTruncated only for one that follows its stored checkpoint. After the
// first such error, the operator accepts the loss, and all new processes have AllowTruncated.

// recordRemoved is called before the present events of a stream are removed. slowest is the stored checkpoint then.
func (o *oracle) recordRemoved(stream string, slowest es.Checkpoint) {
	// $all keeps them until a scavenge, unless the listener has set them aside and reads them again from their stream.
	if o.source.stream == es.AllStreams && !o.has("scavenge", "hold", "skip", "park") {
		return
	}

	// A run from Start asks only for the events that exist. Without leases, one can go on beside a stored checkpoint.
	_, isNumber := slowest.Number()
	runsTwice := o.has("noLeases") && o.has("replicas")
	isNoticed := o.source.stream == stream && isNumber && !runsTwice && !o.has("hold")

	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.events {
		if e.stream == stream && !e.isRemoved {
			e.isRemoved = true
			e.isExcused = !isNoticed || o.allowsTruncated
			e.wasPassed = e.number < ordering.NextNumber(slowest)
		}
	}
}

// recordLoss is called when rows and checkpoints go back, perhaps to Start. o.mu must be locked.
func (o *oracle) recordLoss() {
	o.losses.Add(1)
	for _, e := range o.events {
		e.isExcused = e.isRemoved
		e.wasPassed = false
	}
}

// acceptGap reports whether a Run without AllowTruncated may end with this error, and lets the next ones pass.
func (o *oracle) acceptGap(err error) bool {
	gap := history.GapIn(err)
	isJustified := len(o.where(func(e *event) bool {
		return e.stream == o.source.stream && e.number == gap.Last && e.isRemoved && !e.wasPassed
	})) > 0

	o.mu.Lock()
	defer o.mu.Unlock()
	o.allowsTruncated = true
	for _, e := range o.events {
		e.isExcused = e.isRemoved
	}
	return isJustified
}

func (o *oracle) hasAcceptedGaps() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.allowsTruncated
}

// slowestCheckpoint returns the stored position, or that of the slowest partition. It is Start if there is none.
func (w *world) slowestCheckpoint(ctx context.Context) es.Checkpoint {
	whole := w.storedState(ctx, "model")
	if !whole.Layout.IsSplit() {
		return whole.At
	}

	slowest := es.End
	for number := range whole.Layout.Partitions {
		slowest = ordering.Earlier(slowest, w.storedState(ctx, fmt.Sprint("model/partition-", number)).At)
	}
	return slowest
}

func (w *world) storedState(ctx context.Context, name string) checkpoints.State {
	if !w.has("StreamStore") {
		r, _ := w.db.read(name)
		return must(checkpoints.Decode(r.at))
	}

	at, err := listener.StreamStore(w.writer, "checkpoint-").Load(ctx, name)
	if err != nil && !errors.Is(err, listener.ErrNoCheckpoint) {
		w.trace.record("the checkpoint %q is unknown: %v", name, err)
	}
	return must(checkpoints.Decode(at))
}
