// Package box moves values between a generic type of the API and its core, which has no type parameters.
//
// A box is an any, in which nil also stands for the zero value. See docs/maintainers/aggregates.md, "Fronts and cores".
package box

import "reflect"

// Open returns the T in a box.
func Open[T any](boxed any) (value T) {
	if boxed != nil {
		value = boxed.(T)
	}
	return value
}

// All puts each value in a box.
func All[T any](values []T) []any {
	boxed := make([]any, len(values))
	for i := range values {
		boxed[i] = values[i]
	}
	return boxed
}

// Variable returns a new variable of type t with the content of a box. Start reflection from this variable, because the
// box does not show whether t is an interface.
func Variable(t reflect.Type, boxed any) reflect.Value {
	v := reflect.New(t).Elem()
	if boxed != nil {
		v.Set(reflect.ValueOf(boxed))
	}
	return v
}
