package jsonfields

import (
	"encoding"
	"encoding/json"
	"reflect"
)

// MarshalsJSON reports whether a type has the method MarshalJSONTo or MarshalJSON.
func MarshalsJSON(t reflect.Type) bool {
	return takesJSONText(t.MethodByName("MarshalJSONTo")) || t.Implements(reflect.TypeFor[json.Marshaler]())
}

// MarshalsText reports whether a type has a method that encodes it as a string: AppendText or MarshalText.
func MarshalsText(t reflect.Type) bool {
	appends := t.Implements(reflect.TypeFor[encoding.TextAppender]())
	return appends || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// Marshals reports whether a type has any method that encodes it.
func Marshals(t reflect.Type) bool { return MarshalsJSON(t) || MarshalsText(t) }

// UnmarshalsJSON reports whether a type has the method UnmarshalJSONFrom or UnmarshalJSON.
func UnmarshalsJSON(t reflect.Type) bool {
	return Unmarshals(t) && UnmarshalMethod(t) != "UnmarshalText"
}

// UnmarshalsText reports whether a type has the method UnmarshalText.
func UnmarshalsText(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// Unmarshals reports whether a type has any method that decodes it.
func Unmarshals(t reflect.Type) bool { return UnmarshalMethod(t) != "" }

// UnmarshalMethod returns the name of the method that encoding/json prefers for decoding a type, or "" if it has none.
func UnmarshalMethod(t reflect.Type) string {
	switch {
	case takesJSONText(t.MethodByName("UnmarshalJSONFrom")):
		return "UnmarshalJSONFrom"
	case t.Implements(reflect.TypeFor[json.Unmarshaler]()):
		return "UnmarshalJSON"
	case UnmarshalsText(t):
		return "UnmarshalText"
	default:
		return ""
	}
}

// HasMethods reports whether a type or its pointer has a method that encodes or decodes it.
func HasMethods(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	return Marshals(pointer) || Unmarshals(pointer)
}

// takesJSONText reports whether a method exists and takes an encoder or decoder of package jsontext.
func takesJSONText(m reflect.Method, exists bool) bool {
	if !exists || m.Type.NumIn() == 0 {
		return false
	}
	last := m.Type.In(m.Type.NumIn() - 1)
	return last.Kind() == reflect.Pointer && last.Elem().PkgPath() == "encoding/json/jsontext"
}
