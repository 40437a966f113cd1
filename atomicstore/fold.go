package atomicstore

import (
	"reflect"

	"github.com/goeventstore/eventstore/internal/app/guard"
	"github.com/goeventstore/eventstore/typed"
)

// This file applies events to a state and hands it to the program, so that nobody sees the changes of anybody else.

// folded is the program's part of a scopeState.
type folded struct {
	state     any
	ownsState bool // false if the state's memory may be shared, so it may need a defensive copy
	notes     *guard.Notes
}

// share records that others have the memory of the state too.
func (f *folded) share() { f.ownsState = false }

func (s *scopes) setGuard(stateType reflect.Type, cfg *FoldedConfig[any, any]) {
	s.guard = guard.New(stateType, cfg.Clone, cfg.Immutable)
}

// own returns a state that the program may change.
func (s *scopes) own(f *folded) any { return s.guard.Copy(f.state, f.notes) }

// apply updates f with the next event, so other goroutines must not have f. isNew marks an event that is not stored yet.
func (s *scopes) apply(f *folded, e typed.Event[any], isNew bool) error {
	if s.guard == nil {
		f.state = s.fold(f.state, e)
		return nil
	}

	step := guard.Step{State: f.state, Notes: f.notes, IsOwn: f.ownsState, Event: e.Value, IsAlone: !isNew}
	step = s.guard.Apply(step, func(state, event any) any {
		own := e
		own.Value = event
		return s.fold(state, own)
	})
	*f = folded{step.State, step.IsOwn, step.Notes}

	if isNew && !f.ownsState { // it may have kept a part of the event, which the caller gets too
		f.state = s.own(f)
		f.ownsState = true
	}
	return nil
}
