package followers

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// Effect is the result of handling one event, which is stored in a transaction.
type Effect struct {
	Behind string // the checkpoint after the event
	Leg    string // the leg that has handled it
}

// snapshot is the content of a store at some time.
type snapshot struct {
	effects []Effect
	at      eventstore.Checkpoint
}

// recordEffects records the current content of the store. This is what would be left if all processes were killed
// now.
func (r *Run) recordEffects(ctx context.Context) {
	if r.follower.Look == nil {
		return
	}
	effects, at, err := r.follower.Look(ctx)
	if err != nil {
		r.problem("read the effects: %v", err)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.snapshots = append(r.snapshots, snapshot{effects, at})
}

// checkFinalCheckpoint checks the checkpoint after all events were handled and saved.
func (r *Run) checkFinalCheckpoint(ctx context.Context) {
	if r.follower.Checkpoint == nil {
		return
	}
	at, err := r.follower.Checkpoint(ctx)
	if err != nil {
		r.problem("read the final checkpoint: %v", err)
		return
	}
	if n, err := r.index(at); err != nil || n != len(r.sourceEvents) {
		r.problem("the final checkpoint is %v, want the end of the source; reading it gave the error %v", at, err)
	}
}

// checkEffects compares the effects with the events. In each snapshot, every event before the checkpoint must have
// one effect, in order. If the processes have a lease, the effects of one owner must not lie between those of another
// one.
func (r *Run) checkEffects() string {
	for _, l := range r.snapshots {
		n, err := r.index(l.at)
		if err != nil {
			return err.Error()
		}
		if n != len(l.effects) {
			return fmt.Sprintf("there are %[2]d events before the checkpoint (%[1]v), but %[3]d effects: %[4]v", l.at, n, len(l.effects), l.effects)
		}
		before := make(map[string]bool)
		for i, e := range l.effects {
			if want := r.sourceEvents[i].checkpoint.String(); e.Behind != want {
				return fmt.Sprintf("effect %d has the checkpoint %q, expected %q", i, e.Behind, want)
			}
			if i > 0 && l.effects[i-1].Leg != e.Leg {
				before[l.effects[i-1].Leg] = true
			}
			if r.rules.Leased && before[e.Leg] {
				return fmt.Sprintf("%s has added the effect with the checkpoint %q after another process had taken over", e.Leg, e.Behind)
			}
		}
	}
	return ""
}
