package eventsrc

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
)

// ValueOperation decides what Values.Save stores for the current value of a key. Put, Delete and Modify return one, and
// its methods add conditions:
//
//	users.Save(ctx, "7", eventsrc.Put(user).IfAbsent())
//	users.Save(ctx, "7", eventsrc.Delete[User]().If(isInactive))
//
// The last condition is checked first: Put(a).If(x).IfExists() first checks whether there is a value, and then x.
type ValueOperation[V any] func(now State[V]) Decision[V]

// Decision is the result of a ValueOperation.
type Decision[V any] struct {
	Kind   ChangeKind
	Value  V     // if it is inserted or updated
	Reason error // if it is rejected
}

func unchanged[V any]() Decision[V] { return Decision[V]{Kind: Unchanged} }

func rejected[V any](reason error) Decision[V] { return Decision[V]{Kind: Rejected, Reason: reason} }

// Put stores a value. It replaces an old one.
func Put[V any](value V) ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		if now.Status == StatusValue {
			return Decision[V]{Kind: Updated, Value: value}
		}
		return Decision[V]{Kind: Inserted, Value: value}
	}
}

// Modify calls a function with the current value, and stores its result. Without a value, it changes nothing. If the
// function returns an error, nothing is stored, and the error is the reason. The function must not change its argument.
func Modify[V any](change func(V) (V, error)) ValueOperation[V] {
	return ValueOperation[V](func(now State[V]) Decision[V] {
		value, err := change(now.Value)
		if err != nil {
			return rejected[V](err)
		}
		return Decision[V]{Kind: Updated, Value: value}
	}).IfExists()
}

// Delete deletes the value. Without a value, it changes nothing.
func Delete[V any]() ValueOperation[V] {
	return ValueOperation[V](func(State[V]) Decision[V] { return Decision[V]{Kind: Deleted} }).IfExists()
}

// IfExists runs the operation only if there is a value. Otherwise the change is Unchanged, without an error.
func (o ValueOperation[V]) IfExists() ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		if now.Status != StatusValue {
			return unchanged[V]()
		}
		return o(now)
	}
}

// IfAbsent runs the operation only if there is no value. Otherwise the change is Unchanged, without an error.
func (o ValueOperation[V]) IfAbsent() ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		if now.Status == StatusValue {
			return unchanged[V]()
		}
		return o(now)
	}
}

// If runs the operation only if a function returns nil for the current value. Otherwise the change is Rejected, with the
// error of the function as the reason. Without a value, the change is Unchanged.
func (o ValueOperation[V]) If(condition func(V) error) ValueOperation[V] {
	return o.IfState(func(now State[V]) error { return condition(now.Value) }).IfExists()
}

// IfState is If with a function that gets the whole state. It is also called without a value.
func (o ValueOperation[V]) IfState(condition func(State[V]) error) ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		if reason := condition(now); reason != nil {
			return rejected[V](reason)
		}
		return o(now)
	}
}

// ErrNotEqual is the reason when the condition IfEqual is not met.
var ErrNotEqual = errors.New("the value differs from the expected one")

// IfEqual runs the operation only if the current value is the expected one. It compares their JSON. Otherwise the change is
// Rejected, and the reason is ErrNotEqual. If Save would refuse to store the expected value, the reason says why.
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

// OrElse runs another operation if this one is rejected or changes nothing. The reason of this one is not returned.
func (o ValueOperation[V]) OrElse(other ValueOperation[V]) ValueOperation[V] {
	return func(now State[V]) Decision[V] {
		if d := o(now); d.Kind != Rejected && d.Kind != Unchanged {
			return d
		}
		return other(now)
	}
}

// Convert makes an operation for values of the type V from one for values of the type W.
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
