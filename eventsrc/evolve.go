package eventsrc

import (
	"cmp"
	"slices"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/typed"
)

// noGeneration forces a state to be copied before its next update. We skip that copy only when a state and its cache
// entry have the same generation number, and an entry that is being updated never has 0.
const noGeneration = 0

// add applies an event to the states in a cache entry.
func (v *viewCore) add(en *entry, key string, e typed.Event[any]) {
	if v.cfg.Keys == nil {
		en.one = v.evolve(en, key, en.one, e)
		return
	}

	// This view keeps many states per stream, such as one per user. Ask the application which ones the event affects.
	keys := v.cfg.Keys(e)

	// One event can update several states, and each might keep the same slice from it. Remove the spare capacity, so
	// that their appends cannot overwrite each other.
	sharesMemory := len(keys) > 1 && v.guard != nil && engine.HasReferences(e.Value)
	if sharesMemory {
		e.Value = engine.Clipped(e.Value)
	}

	for i, key := range keys {
		if slices.Contains(keys[:i], key) { // a key can be listed twice, as in a transfer from an account to itself
			continue
		}
		next := v.evolve(en, key, en.many.get(key), e)
		if sharesMemory && v.guard.Clones() {
			// If the event contains a map, several states may now point to it, and changing one would change them all.
			// So flag this state to be cloned before its next update.
			next.generation = noGeneration
		}
		en.many.set(key, next)
	}
}

// evolve applies an event to a state and returns the result. Other users of the old state see no change.
func (v *viewCore) evolve(en *entry, key string, s State[any], e typed.Event[any]) State[any] {
	if v.guard == nil {
		return v.callEvolve(key, s, e)
	}

	// The cache or a caller may still be using this state, so copy it before the update. Equal generation numbers mean
	// that we already did. If the application has no Clone function, copying only removes spare capacity from slices.
	if s.generation != en.generation {
		s.Value = v.guard.Own(s.Value)
	}
	// Clear this private field before the application sees the state, or equal states could compare as different.
	s.generation = noGeneration

	// A buggy application callback may modify the old state in place, but checking every call is slow. Ask for a check
	// when the old state is still needed, either to retry a failed write or because a caller holds it.
	// Checking only writes would miss a faulty slices.Insert. A write starts with full slices, so Insert allocates.
	step := engine.Step{Stream: en.name, EventType: cmp.Or(e.Event, e.Link).Type, IsNew: en.lastRead != nil || en.isShared}
	v.guard.Apply(step, s.Value, func() any {
		s = v.callEvolve(key, s, e)
		return s.Value
	})

	// An event that we are writing is used again, for example on a retry, so it must not change. If it contains a map
	// or slice, the state may now point to that too, and must be copied before its next update.
	sharesMemory := en.lastRead != nil && engine.HasReferences(e.Value)
	if !sharesMemory {
		s.generation = en.generation // mark the state as unshared, so that the next event need not copy it
	}
	return s
}

// callEvolve calls the application's Evolve or EvolveState, and stamps the result with the event's number and time.
func (v *viewCore) callEvolve(key string, s State[any], e typed.Event[any]) State[any] {
	if v.cfg.EvolveState != nil {
		s = v.cfg.EvolveState(key, s, e)
	} else {
		s.Value = v.cfg.Evolve(s.Value, e)
		s.Status = StatusValue
	}
	s.Sequence = e.Original().Number
	s.Time = e.Original().Created
	return s
}

// maxCheckedStates limits a slow safety check. After History or Follow hands out a state, we verify that later events
// do not alter it, but only for this many states in the life of a view.
const maxCheckedStates = 1000 // one check can take as long as applying a hundred events

// share protects a state that is about to be handed to the application, so that later events do not change it.
func (v *viewCore) share(en *entry) {
	// Check that later events do not overwrite the state that we hand out. For example, the application's callback
	// might use slices.Insert, which can shift elements in place. See TestHistoryAndFollowNoticeASortedInsert.
	en.isShared = v.yielded.Add(1) <= maxCheckedStates

	// Only an application that supplies a Clone function is allowed to overwrite data in a state. Other applications
	// may at most append to a slice, which does no harm to a state that we have handed out.
	if v.guard.Clones() {
		en.generation++ // turns on copy-on-write, so that each state is cloned before its next update
	}
}

// setGuard sets how the view protects shared states from application callbacks that might modify them.
func (v *viewCore) setGuard(guard *engine.Guard) {
	v.guard = guard
	v.cache.Purity = guard.Purity() // the cache must stop caching once such a modification is detected
}
