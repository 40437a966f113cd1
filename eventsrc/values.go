package eventsrc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/typed"
)

// Values stores one value for each key, and all its earlier versions. Read them with the methods Get, At and History.
type Values[V any] struct {
	Reader[V]
	view *View[valueEvent, V]
}

// valueEvent is an event of Values: valueInserted or valueDeleted.
type valueEvent interface{ valueEvent() }

type (
	valueInserted[V any] struct{ jsonshape.Bare[V] }
	valueDeleted         struct{}
)

func (valueInserted[V]) valueEvent() {}
func (valueDeleted) valueEvent()     {}

// NewValues returns the values of a category. They are stored as JSON, in events of the type insert. The value of the key 7
// is in the stream <category>-7. Only the last event is needed, so you can set $maxCount for these streams. NewValues panics
// if an argument is not valid, or if JSON does not store all fields of the type.
func NewValues[V any](storage Storage, category string, opts ...StreamOption) *Values[V] {
	events := typed.NewRegistry[valueEvent](typed.JSON[valueInserted[V]]("insert"), typed.JSON[valueDeleted]("delete"))
	stream := NewStream(storage, category, events, opts...)
	if err := jsonshape.Check(reflect.TypeFor[V]()); err != nil {
		panic(fmt.Sprintf("eventsrc: the values of %q: %v", category, err))
	}
	view := NewView(stream, ViewConfig[valueEvent, V]{
		AllowTruncated: true, // each event has the whole value
		EvolveState: func(_ string, s State[V], e typed.Event[valueEvent]) State[V] {
			if inserted, ok := e.Value.(valueInserted[V]); ok {
				return s.With(inserted.Value)
			}
			if e.Original().Number > 0 { // the view may not have read the value that was deleted
				s.Status = StatusValue
			}
			return s.Delete()
		},
	})
	view.tail = 1
	return &Values[V]{view, view}
}

// Change says what Values.Save has done.
type Change[V any] struct {
	Kind     ChangeKind
	Old, New State[V] // before and after the change. They are the same if nothing was stored
	Retries  int      // how often Save tried again because the stream had newer events
	Repeated bool     // an earlier call with the same RequestID has made the change, and this one has stored nothing
}

// ChangeKind is the kind of a Change.
type ChangeKind string

// The values of Change.Kind.
const (
	Inserted  ChangeKind = "inserted"  // there was no value before
	Updated   ChangeKind = "updated"   // there was a value before
	Deleted   ChangeKind = "deleted"   // there is no value any more
	Rejected  ChangeKind = "rejected"  // a condition was not met
	Unchanged ChangeKind = "unchanged" // nothing was stored, such as after IfAbsent with a value
)

// Save changes the value of a key. If a condition If, IfState or IfEqual is not met, the error is a *RejectedError. IfExists
// and IfAbsent give no error: look at Change.Kind. With any other error, the Change is empty.
//
// A call that repeats a RequestID reads its Change from the stream. If the version before it is gone, Old has no value, and
// Kind is Updated in place of Inserted.
func (s *Values[V]) Save(ctx context.Context, key string, operation ValueOperation[V], opts ...WriteOption) (Change[V], error) {
	kind := Unchanged
	u, err := s.view.update(ctx, key, func(now State[V]) ([]valueEvent, error) {
		d := operation(now)
		switch kind = d.Kind; kind {
		case Inserted, Updated:
			return []valueEvent{valueInserted[V]{jsonshape.Bare[V]{Value: d.Value}}}, nil
		case Deleted:
			return []valueEvent{valueDeleted{}}, nil
		case Rejected:
			return nil, cmp.Or(d.Reason, errNoReason)
		default:
			kind = Unchanged
			return nil, nil
		}
	}, opts)
	if err == nil && u.earlier != nil {
		switch u.before, err = s.view.At(ctx, key, u.earlier.First-1); {
		case err != nil:
			err = engine.NoResult(s.view.stream.name(key), err)
		case !u.after.Exists():
			kind = Deleted
		case u.before.Status != StatusDeleted && u.earlier.First > 0: // the old value may be gone
			kind = Updated
		default:
			kind = Inserted
		}
	}
	if err != nil {
		return Change[V]{}, err
	}
	if u.reason != nil {
		err = &RejectedError{Stream: s.view.stream.name(key), Sequence: u.after.Sequence, Reasons: []error{u.reason}}
	}
	return Change[V]{Kind: kind, Old: u.before, New: u.after, Retries: u.retries, Repeated: u.earlier != nil}, err
}

var errNoReason = errors.New("the operation rejected the change without a reason")
