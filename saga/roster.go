package saga

import (
	"maps"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
)

// roster lets releases with different steps share the same checkpoints. It is a stored format.
//
//   - It lists each step or call that any release has had, and where that starts.
//   - A release that takes the lease writes down a checkpoint for each step that it lacks.
//   - If one of its own steps is behind, it writes down a checkpoint for the others, and moves their listener back.
//   - A step leaves out the events before its own checkpoint, which is removed when the listener has reached it.
//
// A roster is never changed once it is shared. This file makes no request.
type roster struct {
	Origin int64            `json:"origin,omitzero"` // identifies the log to which the checkpoints belong
	Steps  map[string]entry `json:"steps,omitempty"`

	version eventstore.ExpectedVersion // the number of its record
}

// entry is what a roster says about one step.
type entry struct {
	// Since is the end of the log when the step was added. The step never gets earlier events.
	Since eventstore.Checkpoint `json:"since,omitzero"`
	// Listener runs the step in the release that last took the lease. It is empty if that release lacks the step.
	Listener string `json:"listener,omitempty"`
	// At is the step's own checkpoint. Without one, the step is as far as its Listener, or else at Since.
	At *eventstore.Checkpoint `json:"at,omitempty"`
}

// start returns the checkpoint before which the step leaves out all events.
func (e entry) start() eventstore.Checkpoint {
	if e.At == nil {
		return e.Since
	}
	return ordering.Later(e.Since, *e.At)
}

// reached returns the checkpoint before which the step has had all its events. stored has the progress of each listener
// that has a checkpoint.
func (e entry) reached(stored map[string]sagalink.Progress) eventstore.Checkpoint {
	if progress, hasCheckpoint := stored[e.Listener]; hasCheckpoint && e.At == nil {
		return ordering.Later(e.Since, progress.Complete())
	}
	return e.start()
}

// find returns the name and the entry of a step, which keeps its first name when its event type is renamed. r is nil
// while the saga has never run, as in package listenertest. The entry is then zero, and excludes no event.
func (r *roster) find(st *step) (name string, _ entry) {
	if r == nil {
		return st.names[0], entry{}
	}

	for _, name := range st.names {
		if e, isListed := r.Steps[name]; isListed {
			return name, e
		}
	}
	return st.names[0], entry{}
}

func (r *roster) clone() *roster {
	steps := make(map[string]entry, len(r.Steps))
	maps.Copy(steps, r.Steps)
	return &roster{Origin: r.Origin, Steps: steps, version: r.version}
}

// takenOver returns the roster for a release that has just taken the lease, and the checkpoints to which it must move
// its listeners afterwards. own has the listener of each of its steps.
func (r *roster) takenOver(own map[string]string, stored map[string]sagalink.Progress) (*roster, map[string]eventstore.Checkpoint) {
	next := r.clone()
	for name, e := range r.Steps {
		if e.Listener != own[name] {
			next.Steps[name] = entry{Since: e.Since, Listener: own[name], At: new(e.reached(stored))}
		}
	}

	mustMove := make(map[string]bool)
	for name, listener := range own {
		progress, hasCheckpoint := stored[listener]
		e := next.Steps[name]
		isBehind := e.At != nil && ordering.Before(e.start(), progress.At)
		mustMove[listener] = mustMove[listener] || isBehind || !hasCheckpoint
	}

	moves := make(map[string]eventstore.Checkpoint)
	for name, listener := range own {
		if !mustMove[listener] {
			continue
		}

		e := next.Steps[name]
		e.At = new(e.reached(stored))
		next.Steps[name] = e

		if to, isSet := moves[listener]; !isSet || ordering.Before(*e.At, to) {
			moves[listener] = *e.At
		}
	}
	return next, moves
}

// awaits reports whether a step of a listener has its own checkpoint.
func (r *roster) awaits(listener string) bool {
	for _, e := range r.Steps {
		if e.Listener == listener && e.At != nil {
			return true
		}
	}
	return false
}

// settled returns the roster without the checkpoints of steps that their listeners have reached. The listeners must
// have been moved as takenOver has said for own. Other steps keep their checkpoints even if they name one of those
// listeners, as they do after a late write of a replica that has lost the lease.
func (r *roster) settled(own map[string]string, reached map[string]eventstore.Checkpoint) *roster {
	next := r.clone()
	for name, e := range r.Steps {
		at, isKnown := reached[e.Listener]
		isRunning := isKnown && own[name] == e.Listener
		if isRunning && e.At != nil && !ordering.After(*e.At, ordering.Later(at, e.Since)) {
			e.At = nil
			next.Steps[name] = e
		}
	}
	return next
}

func (r *roster) equals(other *roster) bool {
	return r.Origin == other.Origin && maps.EqualFunc(r.Steps, other.Steps, func(a, b entry) bool {
		if a.At != nil && b.At != nil && *a.At == *b.At {
			a.At = b.At // so that == compares the checkpoints, and not their addresses
		}
		return a == b
	})
}
