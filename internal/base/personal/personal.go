// Package personal finds fields that are tagged as personal data, so that they are not stored in plaintext.
package personal

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/goeventstore/eventstore/internal/base/jsonfields"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
)

// Exposed returns the name of a non-zero field in v that is tagged "personal" but will not be encrypted, or "" if there
// is none. The functions get the path of a field, and report whether it is encrypted, or contains a field that is.
func Exposed(v any, isJSON bool, isEncrypted, leadsToEncrypted func(index []int) bool) string {
	s := search{isEncrypted: isEncrypted, leadsToEncrypted: leadsToEncrypted, isJSON: isJSON}
	return s.in(reflect.ValueOf(v), nil, !isJSON)
}

// InPlainJSON is like Exposed for JSON in which nothing is encrypted. A program that does not use package typed may
// have a tag of its own, such as personal:"true", so only a tag that can name an exported field counts.
func InPlainJSON(v any) string {
	never := func([]int) bool { return false }
	s := search{isEncrypted: never, leadsToEncrypted: never, isJSON: true, needsFieldName: true}
	return s.in(reflect.ValueOf(v), nil, false)
}

type search struct {
	isEncrypted, leadsToEncrypted func(index []int) bool
	needsFieldName                bool
	isJSON                        bool
	seen                          map[reference]bool // keeps the search from following a cycle forever
}

type reference struct {
	address uintptr
	length  int
	t       reflect.Type
	hidden  bool
}

// elementIndex is a dummy field path for values inside a map, slice, array or interface. We never encrypt such values,
// even if they are tagged "personal". The -1 ensures that the path matches no encrypted field.
var elementIndex = []int{-1}

// in returns the name of a field in v that is tagged "personal" but would be stored unencrypted, or "" if none is.
func (s *search) in(v reflect.Value, index []int, hidden bool) (name string) {
	if !v.IsValid() || !mayHaveTags(v.Type()) || s.visited(v, index, hidden) {
		return ""
	}

	// A custom encoder may write fields that encoding/json omits, such as unexported ones. Setting hidden makes the
	// search include such fields, here and in nested values.
	hidden = hidden || jsonshape.EncodesItself(v.Type())
	switch v.Kind() {
	case reflect.Pointer:
		return s.in(v.Elem(), index, hidden)
	case reflect.Interface:
		// Look only at exported fields inside an interface (hence false). It may hold a shared object such as a logger,
		// and reading that object's private fields could be a data race.
		return s.in(v.Elem(), elementIndex, false)
	case reflect.Struct:
		fields := fieldsOf(v.Type())
		for i := 0; i < len(fields) && name == ""; i++ {
			f, index := &fields[i], append(slices.Clip(index), i) // the path from the event to this field
			isForeign := s.needsFieldName && f.mayBeForeign
			tagged := f.isTagged && !isForeign
			switch {
			case !hidden && s.isJSON && f.Role == jsonfields.Ignored:
			case tagged && !v.Field(i).IsZero() && !s.isEncrypted(index):
				return strings.TrimPrefix(v.Type().Name()+"."+f.Name, ".")
			case !tagged && (hidden || f.IsExported() || f.Anonymous):
				name = s.in(v.Field(i), index, hidden)
			}
		}
	case reflect.Map:
		for entries := v.MapRange(); name == "" && entries.Next(); {
			name = cmp.Or(s.in(entries.Key(), elementIndex, hidden), s.in(entries.Value(), elementIndex, hidden))
		}
	default: // a slice or an array
		for i := 0; i < v.Len() && name == ""; i++ {
			name = s.in(v.Index(i), elementIndex, hidden)
		}
	}
	return name
}

// visited reports whether a pointer, map or slice has been searched before, and records it as searched.
func (s *search) visited(v reflect.Value, index []int, hidden bool) bool {
	r := reference{t: v.Type(), hidden: hidden}
	switch v.Kind() {
	case reflect.Pointer:
		// Don't mark a pointer as searched if there is an encrypted field behind it. A second field may point to the
		// same struct, and be stored unencrypted. We would miss that leak if we skipped the pointer the second time.
		if s.leadsToEncrypted(index) {
			return false
		}
	case reflect.Map, reflect.Slice:
		r.length = v.Len()
	default:
		return false
	}

	r.address = v.Pointer()
	if s.seen == nil {
		s.seen = make(map[reference]bool)
	}
	seen := s.seen[r]
	s.seen[r] = true
	return seen
}

var typesWithTags sync.Map // caches the result of mayHaveTags for each reflect.Type

// mayHaveTags reports whether a value of type t can contain a field that is tagged "personal".
func mayHaveTags(t reflect.Type) bool {
	if known, ok := typesWithTags.Load(t); ok {
		return known.(bool)
	}

	seen := make(map[reflect.Type]bool)
	var visit func(t reflect.Type) bool
	visit = func(t reflect.Type) bool {
		// Skip the internals of a protobuf message. They point to global tables that other goroutines modify.
		if seen[t] || strings.HasPrefix(t.PkgPath(), "google.golang.org/protobuf/internal/") {
			return false
		}
		seen[t] = true

		switch t.Kind() {
		case reflect.Struct:
			return slices.ContainsFunc(fieldsOf(t), func(f field) bool { return f.isTagged || visit(f.Type) })
		case reflect.Map:
			return visit(t.Key()) || visit(t.Elem())
		case reflect.Pointer, reflect.Slice, reflect.Array:
			return visit(t.Elem())
		default:
			return t.Kind() == reflect.Interface // an interface can hold any struct
		}
	}

	may := visit(t)
	typesWithTags.Store(t, may)
	return may
}
