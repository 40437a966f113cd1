// Package jsonshape checks whether the values of a type survive a JSON round trip, so that loading a snapshot gives the
// same state as replaying all events.
package jsonshape

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"io"
	"reflect"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/jsonfields"
)

// Of returns a checksum of the fields that encoding/json stores of a type. It changes with the type. Of returns an
// error if a value can lose something when it is encoded and decoded again.
//
// former is the checksum that earlier releases computed on Go 1.27; see [WithV2Names].
func Of(t reflect.Type) (sum, former string, err error) {
	var text strings.Builder
	s := shape{out: &text, open: make(map[reflect.Type]bool)}
	if err := s.add(t, t.String(), true); err != nil {
		return "", "", err
	}
	return checksum(text.String()), checksum(WithV2Names(text.String())), nil
}

func checksum(text string) string {
	sum := fnv.New32a()
	_, _ = io.WriteString(sum, text)
	return fmt.Sprintf("%08x", sum.Sum32())
}

// Check returns an error if JSON does not store everything of a value. Interfaces are allowed: a value in them may have
// another type after it was decoded.
func Check(t reflect.Type) error {
	return shape{out: io.Discard, open: make(map[reflect.Type]bool), interfaces: true}.add(t, t.String(), true)
}

// shape walks a type, checks that JSON can store it, and writes a description of its structure to out.
type shape struct {
	out  io.Writer
	open map[reflect.Type]bool // the structs currently being walked, to stop at recursive types

	interfaces bool // whether values of interface type are allowed
}

// add checks that JSON can store a type, and writes the type's structure to s.out.
func (s shape) add(t reflect.Type, path string, addressable bool) error {
	if err := checkEmbedded(t, path); err != nil {
		return err
	}

	own, err := checkMethods(t, path, addressable)
	switch {
	case err != nil:
		return err
	case !own:
		return s.addContent(t, path, addressable)
	case marshalsBeforeV2(reflect.PointerTo(t)):
		_, _ = fmt.Fprintf(s.out, "(%s)", Name(t))
	default:
		// Describe the type's fields, even though it has its own marshaler (MarshalJSONTo or AppendText). Earlier
		// releases did so, and existing snapshots load only if the description stays the same.
		_ = s.addContent(t, path, addressable) // the type marshals itself, so its fields need not be valid for JSON
	}
	return nil
}

// addContent checks that JSON can store a type's fields or elements, and writes their structure to s.out.
func (s shape) addContent(t reflect.Type, path string, addressable bool) error {
	if s.open[t] {
		_, _ = fmt.Fprintf(s.out, "(%s)", Name(t))
		return nil
	}

	_, _ = fmt.Fprintf(s.out, "(%s", t.Kind())
	defer func() { _, _ = fmt.Fprint(s.out, ")") }()
	switch t.Kind() {
	case reflect.Struct:
		return s.addFields(t, path, addressable, make(map[string]bool))
	case reflect.Map:
		if err := s.addKey(t.Key(), path); err != nil {
			return err
		}
		return s.add(t.Elem(), path+"[]", false)
	case reflect.Array:
		_, _ = fmt.Fprint(s.out, t.Len())
		return s.add(t.Elem(), path+"[]", addressable)
	case reflect.Pointer, reflect.Slice:
		return s.add(t.Elem(), path+"[]", true)
	case reflect.Interface:
		if s.interfaces {
			return nil
		}
		return fmt.Errorf("JSON cannot read back the type of %s, which is the interface %v: use a concrete type", path, t)
	case reflect.Func, reflect.Chan, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return fmt.Errorf("JSON cannot store %s, which has type %v: use another type, "+
			"or give it the methods MarshalJSON and UnmarshalJSON", path, t)
	default: // numbers, strings and booleans
		return nil
	}
}

// addFields checks that JSON can store each field of a struct, and writes the fields' names and types to s.out.
//
// A struct that is inlined through a pointer or the option embed is described like a nested one, because stored
// checksums have it that way. If another field hides one of its fields, the type is still accepted, so that its epochs
// stay readable. [Exact] and [Encode] then reject each value in which the hidden field is set.
func (s shape) addFields(t reflect.Type, path string, addressable bool, names map[string]bool) error {
	s.open[t] = true
	defer delete(s.open, t)

	for _, f := range jsonfields.Declared(t) {
		embedded := f.Anonymous && f.Type.Kind() == reflect.Struct && f.TagName == ""
		isHidden := !f.IsExported() && !embedded
		if f.Role == jsonfields.Ignored || isHidden {
			return fmt.Errorf("JSON does not contain the field %s.%s: export it, "+
				"or give %v the methods MarshalJSON and UnmarshalJSON", path, f.Name, t)
		}

		_, _ = fmt.Fprintf(s.out, "%s %q%s", f.Name, f.TagText, tagVersion(f))
		if own, _ := checkMethods(f.Type, path, true); embedded && !own {
			if err := s.addFields(f.Type, path+"."+f.Name, addressable, names); err != nil {
				return err
			}
			continue
		}

		name := cmp.Or(f.TagName, f.Name)
		if names[name] {
			return fmt.Errorf("several fields have the JSON name %q in %s: give them different names", name, path)
		}
		names[name] = true // shared with embedded structs, whose keys end up in the same JSON object
		if err := s.add(f.Type, path+"."+f.Name, addressable); err != nil {
			return err
		}
	}
	return nil
}

func (s shape) addKey(t reflect.Type, path string) error {
	if !isStringOrInteger(t) && !jsonfields.MarshalsText(t) {
		return fmt.Errorf("JSON cannot store the keys of %s, which have type %v: use strings or integers", path, t)
	}
	return s.add(t, path+" key", false)
}

func isStringOrInteger(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.String, reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64,
		reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64, reflect.Uintptr:
		return true
	default:
		return false
	}
}

// checkEmbedded rejects a struct with several fields if an embedded one has a marshaling method. If the struct inherits
// that method, JSON stores only the embedded field.
func checkEmbedded(t reflect.Type, path string) error {
	if t.Kind() != reflect.Struct || t.NumField() < 2 {
		return nil
	}
	for f := range t.Fields() {
		if f.Anonymous && jsonfields.Marshals(reflect.PointerTo(f.Type)) {
			return fmt.Errorf("JSON may store only the embedded %v of %s: give the field a name", f.Type, path)
		}
	}
	return nil
}

// checkMethods reports whether a type has its own marshaling method. It returns an error if encoding/json could not
// call that method, or if the matching unmarshaling method is missing.
func checkMethods(t reflect.Type, path string, addressable bool) (own bool, err error) {
	if !hasMethods(t) {
		return false, nil
	}

	pointer := reflect.PointerTo(t)
	for _, m := range []struct {
		encodes, decodes func(reflect.Type) bool
		missing          string
	}{
		{jsonfields.MarshalsJSON, jsonfields.UnmarshalsJSON, "UnmarshalJSON"},
		{jsonfields.MarshalsText, jsonfields.UnmarshalsText, "UnmarshalText"},
	} {
		switch {
		case !m.encodes(pointer):
		case !addressable && !m.encodes(t): // encoding/json calls no pointer methods on map keys or values
			return true, fmt.Errorf("JSON cannot store %s: in a map, use the type *%v", path, t)
		case !m.decodes(pointer):
			return true, fmt.Errorf("JSON cannot read back %s: give %v the method %s", path, t, m.missing)
		default:
			return true, nil
		}
	}
	return false, nil
}
