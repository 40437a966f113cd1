package eventsrc

import (
	"cmp"
	"slices"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/typed"
)

// noGeneration forces a state to be copied before its next update. We update a state in place only if its generation
// equals that of its cache entry, and an entry's generation is at least 1 during an update.
const noGeneration = 0

// add applies an event to a cache entry, which holds either a single state or one state per key.
func (v *viewCore) add(en *entry, key string, e typed.Event[any]) {
	if v.cfg.Keys == nil {
		en.one = v.evolve(en, key, en.one, e)
		return
	}

	// This view keeps many states per stream, such as one per user. Ask the application which ones the event affects.
	keys := v.cfg.Keys(e)

	// If the event contains a slice, several states may end up holding that slice. Clip its capacity, or calling the
	// built-in append in one state could overwrite the elements that another state has added.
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
			// Several states get this event, so they may all end up holding the same map from it. Mark this state as
			// shared, so that we clone it before its next update. Otherwise that update could change the other states
			// too.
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

	// Copy the state before updating it, because the cache or a caller may still use it. Equal generations mean that we
	// have already copied it. If the application has no Clone function, the copy is shallow, with its slices clipped.
	if s.generation != en.generation {
		s.Value = v.guard.Own(s.Value)
	}
	// Clear this private field before the application sees the state, or equal states could compare as different.
	s.generation = noGeneration

	// A buggy callback may modify the old state in place. The check for that is slow, so we request it only if the old
	// state is still needed: during a write, which may be retried, or while a caller holds the state. Only the second
	// case can catch a faulty slices.Insert, because a write starts with clipped slices, which make Insert allocate.
	step := engine.Step{Stream: en.name, EventType: cmp.Or(e.Event, e.Link).Type, IsNew: en.lastRead != nil || en.isShared}
	v.guard.Apply(step, s.Value, func() any {
		s = v.callEvolve(key, s, e)
		return s.Value
	})

	// The new state may point to a map or slice inside e. If we are writing e (lastRead is set), a retry may need e
	// unchanged. In that case, leave the state marked as shared, so that we copy it before its next update.
	sharesMemory := en.lastRead != nil && engine.HasReferences(e.Value)
	if !sharesMemory {
		s.generation = en.generation // marks the state as our own, so the next update need not copy it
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

// maxCheckedStates limits a slow check for buggy callbacks. When we return a state to the application while iterating,
// we check that applying later events does not modify that state. Each view checks only this many states.
const maxCheckedStates = 1000 // checking one state can cost as much as applying a hundred events

// share protects a state that is about to be handed to the application, so that later events do not change it.
func (v *viewCore) share(en *entry) {
	// A slices.Insert in the application's code could modify this state while applying a later event. isShared enables
	// a slow check for that bug, so we set it only a limited number of times. See
	// TestHistoryAndFollowNoticeASortedInsert.
	en.isShared = v.yielded.Add(1) <= maxCheckedStates

	// An application that supplies a Clone function is allowed to modify states in place, so we must clone this state
	// before the next event. Other applications may only append to slices, which cannot alter the state that we hand
	// out.
	if v.guard.Clones() {
		en.generation++ // a state whose generation differs from en's is cloned before its next update
	}
}

// setGuard sets how the view protects shared states from application callbacks that might modify them.
func (v *viewCore) setGuard(guard *engine.Guard) {
	v.guard = guard
	v.cache.Purity = guard.Purity() // caching stops if a callback is caught modifying a shared state
}
