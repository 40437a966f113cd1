package pgxstore

import (
	"reflect"
	"time"
)

// snapshot returns copies of args that share no memory with them. Each argument must be a plain value (see isPlain), a
// pointer to one, or a slice of them. Otherwise ok is false.
func snapshot(args []any) (copies []any, ok bool) {
	copies = make([]any, len(args))
	for i, arg := range args {
		v := reflect.ValueOf(arg)
		isReference := v.Kind() == reflect.Pointer || v.Kind() == reflect.Slice
		switch {
		case arg == nil || isPlain(v.Type()):
			copies[i] = arg
		case !isReference || !isPlain(v.Type().Elem()):
			return nil, false
		case v.IsNil():
			copies[i] = arg
		case v.Kind() == reflect.Slice:
			copies[i] = reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v).Interface()
		default:
			pointer := reflect.New(v.Type().Elem())
			pointer.Elem().Set(v.Elem())
			copies[i] = pointer.Convert(v.Type()).Interface()
		}
	}
	return copies, true
}

// isPlain reports whether a value of type t refers to no memory that can change, so that assignment copies all of it.
func isPlain(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface, reflect.Func, reflect.Chan, reflect.UnsafePointer:
		return false
	case reflect.Array:
		return isPlain(t.Elem())
	case reflect.Struct:
		if t == reflect.TypeFor[time.Time]() { // safe to copy, because the Location that it points to never changes
			return true
		}
		for field := range t.Fields() {
			if !isPlain(field.Type) {
				return false
			}
		}
		return true
	default:
		return true
	}
}
