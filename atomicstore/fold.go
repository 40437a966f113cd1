package atomicstore

import (
	"log/slog"
	"reflect"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/guard"
	"github.com/goeventstore/eventstore/internal/base/box"
	"github.com/goeventstore/eventstore/typed"
)

// This file applies events to a state and hands it to the program, so that nobody sees the changes of anybody else.

// folder adds an event to a state.
type folder func(state any, e typed.Event[any], from engine.Origin) any

// folded is the program's part of a scopeState.
type folded struct {
	state     any
	ownsState bool         // nobody else has the state, so the next event can change it in place
	notes     *guard.Notes // what the copies of the state must keep
}

func (s *scopes) setGuard(stateType reflect.Type, cfg *FoldedConfig[any, any]) {
	warn := func() {
		s.server.Client.Logger().Warn("the states of a store are expensive to copy: set FoldedConfig.Clone or Config.Immutable",
			slog.String("category", s.cfg.Category))
	}
	s.guard = guard.New(guard.Config{Type: stateType, Clone: cfg.Clone, IsImmutable: cfg.Immutable, Warn: warn})
}

// refusal stands in for a state that cannot be built or copied.
type refusal struct{ err error }

// own returns a state that the program may change, or a refusal. Pass the result to stateOf.
func (s *scopes) own(f *folded) any {
	state, err := s.guard.Copy(f.state, f.notes)
	if err != nil {
		return refusal{err}
	}
	return state
}

// stateOf returns a state as the program gets it.
func stateOf[S any](state any) (none S, _ error) {
	if r, ok := state.(refusal); ok {
		return none, r.err
	}
	return box.Open[S](state), nil
}

// checkCopyable returns an error if new events have led to a state that cannot be copied, so that they are not stored.
func (s *scopes) checkCopyable(f *folded) error { return s.guard.Check(f.state, f.notes) }

// apply updates f with the next event, so other goroutines must not have f. After an error, f must be dropped.
func (s *scopes) apply(f *folded, e typed.Event[any], from engine.Origin) error {
	if s.guard == nil {
		f.state = s.fold(f.state, e, from)
		r, _ := f.state.(refusal) // the list of a Store can fail to take an event
		return r.err
	}

	fold := func(state, event any) any {
		own := e
		own.Value = event
		return s.fold(state, own, from)
	}

	held := guard.Held{State: f.state, Notes: f.notes, IsOwn: f.ownsState}
	held, err := s.guard.Apply(held, guard.Event{Value: e.Value, IsAlone: !from.IsNew}, from.DecodeAgain(e.ResolvedEvent), fold)
	if err != nil {
		return err
	}
	*f = folded{state: held.State, ownsState: held.IsOwn, notes: held.Notes}

	if from.IsNew && !f.ownsState { // with Clone, it may have kept a part of the event, which the caller gets too
		f.state, err = s.guard.Copy(f.state, f.notes)
		f.ownsState = true
	}
	return err
}
