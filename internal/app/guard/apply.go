package guard

import "reflect"

// Held is a state in the cache, or on its way there.
type Held struct {
	State any
	Notes *Notes
	IsOwn bool // nobody else has State, so that a run of events needs only one copy
}

// Event is the value of a decoded event.
type Event struct {
	Value any
	// IsAlone says that nobody else gets Value, so a state may keep a part of it, as with o.Lines = e.Lines.
	IsAlone bool
}

// Apply returns the state after an event. It changes the old state only if IsOwn is set. decode must decode the event
// once more. Apply can call evolve twice, and the last call is the one that counts.
func (g *Guard) Apply(h Held, e Event, decode func() (any, error), evolve func(state, event any) any) (Held, error) {
	if g.clone != nil {
		return g.applyTrusting(h, e, evolve), nil
	}

	var layout *Layout
	var err error
	if g.hasTwins || !e.IsAlone {
		if layout, err = LayoutOf(e.Value, decode); err != nil {
			return Held{}, err
		}
	}

	h, twin, err := g.ownPair(h)
	if err != nil {
		return Held{}, err
	}

	if g.hasTwins {
		event, _ := layout.Copy(e.Value)
		twin = evolve(twin, event)
	}
	if !e.IsAlone {
		e.Value, _ = layout.Copy(e.Value)
	}
	h.State = evolve(h.State, e.Value)
	*h.Notes = Notes{twin: twin}
	return h, nil
}

// ownPair returns a state that nobody else has, and a twin of it if its type needs one.
func (g *Guard) ownPair(h Held) (own Held, twin any, err error) {
	isOwn := h.IsOwn && h.Notes != nil
	if isOwn && h.Notes.twin != nil {
		return h, h.Notes.twin, nil
	}

	if g.hasTwins {
		if twin, err = g.Copy(h.State, h.Notes); err != nil {
			return Held{}, nil, err
		}
	}
	if isOwn {
		return h, twin, nil
	}

	state, err := g.Copy(h.State, h.Notes)
	return Held{State: state, Notes: new(Notes), IsOwn: true}, twin, err
}

// applyTrusting is Apply for a program that has set Clone or Immutable.
func (g *Guard) applyTrusting(h Held, e Event, evolve func(state, event any) any) Held {
	if !h.IsOwn && h.State != nil {
		h.State = g.cloneOf(h.State)
	}

	// The new state can keep a part of an event that others have too. It is then cloned before its next change.
	isOwn := e.IsAlone || !HasReferences(e.Value)
	if !isOwn {
		e.Value = clipped(e.Value)
	}
	return Held{State: evolve(h.State, e.Value), IsOwn: isOwn}
}

// LayoutOf returns the layout of a decoded value. If the value can have a pointer, LayoutOf calls decode, which must
// decode it once more. A pointer that both results have is one that the decoder takes from a table, such as a currency.
func LayoutOf(value any, decode func() (any, error)) (*Layout, error) {
	if !HasReferences(value) {
		return nil, nil //nolint:nilnil // the layout of a tree
	}

	var twin any
	var err error
	if planOf(reflect.TypeOf(value)).hasIdentity {
		if twin, err = decode(); err != nil {
			return nil, err
		}
	}
	return examine(value, twin).layout, nil
}

// HasReferences reports whether copies of a value share memory that can be changed, such as a map.
func HasReferences(value any) bool {
	return value != nil && len(planOf(reflect.TypeOf(value)).refs) > 0
}
