package eventsrc

import (
	"maps"
)

// states has the states of a view with ViewConfig.Keys, by key. A copy shares the maps with the original. So set shared
// before you change the copy.
type states struct {
	most   map[string]State[any]
	recent map[string]State[any] // those that have changed since most was made
	shared bool                  // another copy may have the same map recent. most is never changed
}

func (s *states) get(key string) State[any] {
	if state, ok := s.recent[key]; ok {
		return state
	}
	return s.most[key]
}

// set stores the state of a key. It forgets a deleted value, so that the memory depends only on the values that exist.
//
// set copies recent once if it is shared. When recent has grown to the square root of all states, set joins both maps. So a
// change in a large stream does not copy all states.
func (s *states) set(key string, state State[any]) {
	if s.shared || s.recent == nil {
		if n := len(s.recent); n*n > len(s.most)+1000 {
			joined := make(map[string]State[any], len(s.most)+n)
			s.all(func(key string, state State[any]) { joined[key] = state })
			s.most, s.recent = joined, nil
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
	if _, old := s.most[key]; old {
		s.recent[key] = State[any]{}
	} else {
		delete(s.recent, key)
	}
}

// all calls f for each value.
func (s *states) all(f func(key string, state State[any])) {
	for key, state := range s.most {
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

// size returns about how many values there are.
func (s *states) size() int { return len(s.most) + len(s.recent) }
