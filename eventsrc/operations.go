package eventsrc

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
)

// ValueOperation decides what [Values.Save] stores, given the current value of a key. Create one with [Put], [Delete]
// or [Modify], and use its methods to add conditions:
//
//	users.Save(ctx, "7", eventsrc.Put(user).IfAbsent())
//	users.Save(ctx, "7", eventsrc.Delete[User]().If(isInactive))
//
// Conditions are checked from last to first, so Put(a).If(x).IfExists() checks that a value exists before it calls x.
type ValueOperation[V any] func(now State[V]) Decision[V]

// Decision is the result of a [ValueOperation].
type Decision[V any] struct {
	Kind   ChangeKind
	Value  V     // the new value, if Kind is Inserted or Updated
	Reason error // set if Kind is Rejected
}

// Put returns an operation that stores value, replacing any existing one.
func Put[V any](value V) ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		if now.Status == StatusValue {
			return Decision[V]{Kind: Updated, Value: value}
		}
		return Decision[V]{Kind: Inserted, Value: value}
	}
}

// Modify returns an operation that passes the current value to change and stores the result. It does nothing if the key
// has no value. If change returns an error, the operation is rejected with that reason. The function must not modify
// its argument.
func Modify[V any](change func(V) (V, error)) ValueOperation[V] {
	return ValueOperation[V](func(now State[V]) Decision[V] {
		value, err := change(now.Value)
		if err != nil {
			return Decision[V]{Kind: Rejected, Reason: err}
		}
		return Decision[V]{Kind: Updated, Value: value}
	}).IfExists()
}

// Delete returns an operation that deletes the value. It does nothing if the key has no value.
func Delete[V any]() ValueOperation[V] {
	return ValueOperation[V](func(State[V]) Decision[V] { return Decision[V]{Kind: Deleted} }).IfExists()
}

// IfExists runs the operation only if the key has a value. Otherwise the result is [Unchanged], which is not an error.
func (o ValueOperation[V]) IfExists() ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		if now.Status != StatusValue {
			return Decision[V]{Kind: Unchanged}
		}
		return o(now)
	}
}

// IfAbsent runs the operation only if the key has no value. Otherwise the result is [Unchanged], which is not an error.
func (o ValueOperation[V]) IfAbsent() ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		if now.Status == StatusValue {
			return Decision[V]{Kind: Unchanged}
		}
		return o(now)
	}
}

// If runs the operation only if condition returns nil for the current value. Otherwise the result is [Rejected], with
// the condition's error as the reason. If the key has no value, the result is [Unchanged].
func (o ValueOperation[V]) If(condition func(V) error) ValueOperation[V] {
	return o.IfState(func(now State[V]) error { return condition(now.Value) }).IfExists()
}

// IfState is like [ValueOperation.If], but condition receives the whole state, and is called even if the key has no
// value.
func (o ValueOperation[V]) IfState(condition func(State[V]) error) ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		if reason := condition(now); reason != nil {
			return Decision[V]{Kind: Rejected, Reason: reason}
		}
		return o(now)
	}
}

// ErrNotEqual is the reason for a rejection by [ValueOperation.IfEqual].
var ErrNotEqual = errors.New("the value differs from the expected one")

// IfEqual runs the operation only if the current value has the same JSON encoding as expected. Otherwise the result is
// [Rejected], with [ErrNotEqual] as the reason. If expected itself could not be stored, the reason is that encoding
// error.
func (o ValueOperation[V]) IfEqual(expected V) ValueOperation[V] {
	return o.IfState(func(now State[V]) error {
		want, err := jsonshape.Encode(jsonshape.Bare[V]{Value: expected}, func(data []byte) (any, error) {
			var back jsonshape.Bare[V]
			err := json.Unmarshal(data, &back)
			return back, err
		})
		if err != nil {
			return fmt.Errorf("%w: encode the argument of IfEqual: %w", eventstore.ErrArgument, err)
		}

		if have, err := json.Marshal(&now.Value); err != nil || now.Status != StatusValue || !bytes.Equal(have, want) {
			return ErrNotEqual
		}
		return nil
	})
}

// OrElse runs other if o is rejected or changes nothing. The reason for o's rejection is discarded.
func (o ValueOperation[V]) OrElse(other ValueOperation[V]) ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		if d := o(now); d.Kind != Rejected && d.Kind != Unchanged {
			return d
		}
		return other(now)
	}
}

// Convert adapts an operation on values of type W so that it works on values of type V.
func Convert[V, W any](o ValueOperation[W], from func(V) W, to func(W) V) ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		d := o(mapped[V, W]{change: from}.state(now))
		converted := Decision[V]{Kind: d.Kind, Reason: d.Reason}
		if d.Kind == Inserted || d.Kind == Updated {
			converted.Value = to(d.Value)
		}
		return converted
	}
}
