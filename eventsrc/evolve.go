package eventsrc

import (
	"cmp"
	"slices"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/typed"
)

// noGeneration forces copy-on-write for a value that may be shared. A value is modified in place only if its generation
// number equals its owner's. An owner is copied before it receives events, which increments its number, so 0 never
// matches.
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

	// Copy-on-write: if the generation numbers differ, other code may hold this value too, so detach it first.
	if s.generation != en.generation {
		s.Value = v.guard.Own(s.Value)
	}
	s.generation = noGeneration // hide this bookkeeping, because EvolveState may compare states

	// IsNew requests a check that the application does not modify the old value. Checking only during writes would miss
	// a faulty slices.Insert. A write starts with slices at full capacity, so Insert allocates and does no harm there.
	step := engine.Step{Stream: en.name, EventType: cmp.Or(e.Event, e.Link).Type, IsNew: en.lastRead != nil || en.isShared}
	v.guard.Apply(step, s.Value, func() any {
		s = v.callEvolve(key, s, e)
		return s.Value
	})

	// The new value may have kept a map or slice from the event. If we are writing that event, the memory is not ours
	// alone. The same event object is reused for retries of the write, and for other states built from this stream.
	sharesMemory := en.lastRead != nil && engine.HasReferences(e.Value)
	if !sharesMemory {
		s.generation = en.generation // equal numbers let the next event skip the copy-on-write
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
	// If the application's Evolve callback modified its argument, the caller's values would change. Watch for that bug.
	en.isShared = v.yielded.Add(1) <= maxCheckedStates

	// An application that supplies a Clone function is allowed to modify values in place. Protect the caller's values
	// by incrementing the generation, which triggers copy-on-write at the next event.
	// Without Clone, we may keep appending to shared slices. Everyone else drops the spare capacity before appending.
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
