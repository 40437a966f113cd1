package eventsrc

import (
	"cmp"
	"slices"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/typed"
)

// noGeneration marks a state as possibly shared, so that it is copied before the next event is applied to it.
const noGeneration = 0 // real generations start at 1, because an entry is copied before it gets events

// add applies an event to the entry's state. If the entry has one state per key, add updates those the event affects.
func (v *viewCore) add(en *entry, key string, e typed.Event[any]) {
	if v.cfg.Keys == nil {
		en.one = v.evolve(en, key, en.one, e)
		return
	}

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
			next.generation = noGeneration // the states may share a map from the event, so clone before changing one
		}
		en.many.set(key, next)
	}
}

// evolve applies an event to a state and returns the result. Other users of the old state see no change.
func (v *viewCore) evolve(en *entry, key string, s State[any], e typed.Event[any]) State[any] {
	if v.guard == nil {
		return v.callEvolve(key, s, e)
	}

	// The entry's generation goes up whenever its states are shared. A state with an older number may therefore be in
	// use elsewhere, so work on a copy.
	if s.generation != en.generation {
		s.Value = v.guard.Own(s.Value)
	}
	// Clear this private field before the application sees the state, or equal states could compare as different.
	s.generation = noGeneration

	// Have the guard check that the application's callback leaves the old state unchanged. That matters most while we
	// are writing the event, or when a caller still holds the old state.
	step := engine.Step{Stream: en.name, EventType: cmp.Or(e.Event, e.Link).Type, IsNew: en.lastRead != nil || en.isShared}
	v.guard.Apply(step, s.Value, func() any {
		s = v.callEvolve(key, s, e)
		return s.Value
	})

	// The new state may point into the event, as after order.Lines = e.Lines. If we are appending that event, retries
	// and other views use the same object, so the state counts as shared.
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

// maxCheckedStates is how many of the states that a view yields, over its lifetime, are checked for being modified
// later. The limit exists because a check can take a hundred times as long as applying an event.
const maxCheckedStates = 1000

// share protects a state that is about to be handed to the application, so that later events do not change it.
func (v *viewCore) share(en *entry) {
	// Turn on the check for callbacks that modify a state in place. Checking only during writes would miss a misused
	// slices.Insert, because a write starts from slices that have no spare capacity to overwrite.
	en.isShared = v.yielded.Add(1) <= maxCheckedStates

	// An application that supplies a Clone function may modify states in place, so make the next event work on a copy.
	if v.guard.Clones() { // without Clone, it may only append, which does not alter slices handed out earlier
		en.generation++
	}
}

// setGuard sets how the view protects shared states from application callbacks that might modify them.
func (v *viewCore) setGuard(guard *engine.Guard) {
	v.guard = guard
	v.cache.Purity = guard.Purity()
}
