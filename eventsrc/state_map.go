package eventsrc

import (
	"maps"
)

// states is a copy-on-write map for a stream that yields many states, such as one balance per account.
type states struct {
	base   map[string]State[any] // the bulk of the states; never modified
	recent map[string]State[any] // the states that have changed since base was built
	// shared means that a copy of this struct may use the same recent map, so we must clone the map before writing.
	// After copying the struct, set shared on the one that you will modify.
	shared bool
}

func (s *states) get(key string) State[any] {
	if state, ok := s.recent[key]; ok {
		return state
	}
	return s.base[key]
}

// set stores the state of a key, or removes the key if its state has no value.
func (s *states) set(key string, state State[any]) {
	if s.shared || s.recent == nil {
		// Keep s.recent small, because we clone it often: move its entries into a new s.base once it has grown. That
		// move is costly too, and waiting for about sqrt(len(s.base)) entries minimizes the total work.
		if n := len(s.recent); n*n > len(s.base)+1000 {
			joined := make(map[string]State[any], len(s.base)+n)
			s.all(func(key string, state State[any]) { joined[key] = state })
			s.base = joined
			s.recent = nil
		}

		s.recent = maps.Clone(s.recent)
		if s.recent == nil {
			s.recent = make(map[string]State[any])
		}
		s.shared = false
	}

	if state.Exists() {
		s.recent[key] = state
		return
	}
	// The state was deleted. Drop it, so that memory use depends only on the states that still exist.
	if _, old := s.base[key]; old {
		s.recent[key] = State[any]{} // a tombstone, which hides the old value
	} else {
		delete(s.recent, key)
	}
}

// all calls f for each key that has a value.
func (s *states) all(f func(key string, state State[any])) {
	for key, state := range s.base {
		if _, changed := s.recent[key]; !changed {
			f(key, state)
		}
	}
	for key, state := range s.recent {
		if state.Exists() {
			f(key, state)
		}
	}
}

// size returns the approximate number of values.
func (s *states) size() int { return len(s.base) + len(s.recent) }
