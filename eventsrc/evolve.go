package eventsrc

import (
	"cmp"
	"slices"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/typed"
)

// noGeneration marks a value that other code may hold too, so that it is not modified in place.
const noGeneration = 0

// add applies an event to each value that it affects. The caller must first record the event with entry.include.
func (v *viewCore) add(en *entry, key string, e typed.Event[any]) {
	if v.cfg.Keys == nil {
		en.one = v.evolve(en, key, en.one, e)
		return
	}

	keys := v.cfg.Keys(e)
	// If an event affects several keys, their values may all keep a reference to the same map or slice of the event.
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

	if s.generation != en.generation { // always true for noGeneration, because en.generation is at least 1 here
		s.Value = v.guard.Own(s.Value)
	}
	s.generation = noGeneration // hide this bookkeeping, because EvolveState may compare states

	step := engine.Step{Stream: en.name, EventType: cmp.Or(e.Event, e.Link).Type, IsNew: en.lastRead != nil || en.isShared}
	v.guard.Apply(step, s.Value, func() any {
		s = v.callEvolve(key, s, e)
		return s.Value
	})

	// Mark the new value as safe to modify, unless it may point into an event that other code uses too. That can happen
	// with an event that this process appends, because retries and other views get the same event.
	sharesMemory := en.lastRead != nil && engine.HasReferences(e.Value)
	if !sharesMemory {
		s.generation = en.generation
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

// maxCheckedStates limits how often History and Follow check that the application's Evolve function leaves its argument
// unchanged. A check can take a hundred times as long as Evolve itself.
const maxCheckedStates = 1000

// share records that the entry's values were handed to a caller, although more events will be applied to them.
func (v *viewCore) share(en *entry) {
	// Check the next Evolve call for changes in place. Update checks too, but can miss some: its slices have no spare
	// capacity, so a call such as slices.Insert makes a copy there.
	en.isShared = v.yielded.Add(1) <= maxCheckedStates

	// The caller now holds these values, so have them cloned before the next event is applied. A view without a Clone
	// function needs no copy: its Evolve may only append to slices, which the caller does not see.
	if v.guard.Clones() {
		en.generation++
	}
}

// setGuard installs the protection against an Evolve that modifies shared values. The cache is told too, because it
// must stop caching once such a modification is detected.
func (v *viewCore) setGuard(guard *engine.Guard) {
	v.guard = guard
	v.cache.Purity = guard.Purity()
}
