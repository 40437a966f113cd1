package typed

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/internal/base/nilerror"
)

// This file keeps personal data from bypassing encryption: nested in another field, written under another JSON key, or
// quoted in an error message.

// exposedField looks for personal data that would be stored in plaintext. It returns the name of a non-zero field in v
// that is tagged "personal" but will not be encrypted, or "" if there is none.
func exposedField(v any, encrypted []personalField, isJSON bool) string {
	s := search{encrypted: encrypted, isJSON: isJSON}
	return s.in(reflect.ValueOf(v), nil, !isJSON)
}

type search struct {
	encrypted []personalField
	isJSON    bool
	seen      map[reference]bool // keeps the search from following a cycle forever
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
		for i := 0; i < v.NumField() && name == ""; i++ {
			f, index := v.Type().Field(i), append(slices.Clip(index), i) // the path from the event to this field
			_, tagged := f.Tag.Lookup(personalTag)
			switch {
			case !hidden && s.isJSON && f.Tag.Get("json") == "-":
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

func (s *search) isEncrypted(index []int) bool {
	return slices.ContainsFunc(s.encrypted, func(f personalField) bool { return slices.Equal(f.index, index) })
}

// visited reports whether a pointer, map or slice has been searched before, and records it as searched.
func (s *search) visited(v reflect.Value, index []int, hidden bool) bool {
	r := reference{t: v.Type(), hidden: hidden}
	switch v.Kind() {
	case reflect.Pointer:
		// Don't mark a pointer as searched if there is an encrypted field behind it. A second field may point to the
		// same struct, and be stored unencrypted. We would miss that leak if we skipped the pointer the second time.
		leadsTo := func(f personalField) bool {
			return len(index) < len(f.index) && slices.Equal(f.index[:len(index)], index)
		}
		if slices.ContainsFunc(s.encrypted, leadsTo) {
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
			for i := range t.NumField() {
				if _, tagged := t.Field(i).Tag.Lookup(personalTag); tagged || visit(t.Field(i).Type) {
					return true
				}
			}
			return false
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

// checkJSONKeys returns an error if a personal field of v is written under a JSON name other than its own, as a custom
// MarshalJSON might do. The data would not be encrypted there.
func checkJSONKeys(v any, fields []personalField, all map[string]json.RawMessage) error {
	event := reflect.Indirect(reflect.ValueOf(v))
	if len(fields) == 0 || !event.IsValid() {
		return nil
	}

	mayLeak := jsonshape.EncodesItself(event.Type())
	var names []string

	for _, f := range fields {
		if value, err := event.FieldByIndexErr(f.index); err == nil && !value.IsZero() {
			mayLeak = mayLeak || !f.hasOwnKey || all[f.key] == nil
			names = append(names, f.name)
		}
	}
	if !mayLeak || names == nil {
		return nil
	}
	// To find a leak, zero the personal fields and encode the event again. If the value under a non-personal JSON key
	// changes, it depended on personal data.
	for _, f := range fields {
		event = without(event, f.index)
	}
	if sameOtherKeys(event.Interface(), fields, all) || sameOtherKeys(event.Addr().Interface(), fields, all) {
		return nil
	}
	return fmt.Errorf("the personal data of %s would be stored in plaintext under another JSON key: name the embedded field, "+
		"remove the option embed, and make MarshalJSON or MarshalJSONTo write each personal field only under its own JSON key, "+
		"even when it is zero",
		strings.Join(names, " or "))
}

// without returns a copy of v in which the field at the given index path is zero.
func without(v reflect.Value, index []int) reflect.Value {
	c := reflect.New(v.Type()).Elem()
	switch {
	case len(index) == 0 || v.IsZero():
	case v.Kind() == reflect.Pointer:
		c.Set(without(v.Elem(), index).Addr())
	default:
		c.Set(v)
		f := jsonshape.Field(c, index[0])
		f.Set(without(f, index[1:]))
	}
	return c
}

func sameOtherKeys(blank any, fields []personalField, all map[string]json.RawMessage) bool {
	defer func() { _ = recover() }() // MarshalJSON may panic on a nil field. After recovering, we return false.

	var rest map[string]json.RawMessage
	if data, err := json.Marshal(blank); err != nil || json.Unmarshal(data, &rest) != nil {
		return false
	}

	for key, value := range all {
		if !bytes.Equal(value, rest[key]) && !slices.ContainsFunc(fields, func(f personalField) bool { return f.key == key }) {
			return false
		}
	}
	return true
}

// redactErrors wraps an encoding or decoding function so that its errors and panics do not quote personal data.
func redactErrors[In, Out any](f func(In) (Out, error)) func(In) (Out, error) {
	return func(in In) (Out, error) {
		defer func() {
			switch v := recover().(type) {
			case nil:
			case runtime.Error:
				panic(v)
			default:
				panic(fmt.Sprintf("typed: panic with a value of type %T, %s", v, omittedMessage))
			}
		}()

		out, err := f(in)
		if err != nil {
			err = discreetError{err}
		}
		return out, err
	}
}

const omittedMessage = "whose message is omitted because it may contain personal data"

// discreetError hides the text of an error, which may quote personal data. It has no Unwrap method, because some
// loggers print every wrapped error.
type discreetError struct{ cause error }

func (e discreetError) Error() string {
	if loss, ok := nilerror.As[*jsonshape.LossError](e.cause); ok {
		return loss.Error()
	}
	if wrong, ok := nilerror.As[*json.UnmarshalTypeError](e.cause); ok {
		return fmt.Sprintf("a JSON value does not fit the Go type %v: use errors.As to get the %T, %s",
			wrong.Type, wrong, omittedMessage)
	}

	cause := e.cause
	for errors.Unwrap(cause) != nil {
		cause = errors.Unwrap(cause)
	}
	return fmt.Sprintf("error of type %T, %s: use errors.As to get it", cause, omittedMessage)
}

func (e discreetError) Is(target error) bool { return errors.Is(e.cause, target) }
func (e discreetError) As(target any) bool   { return errors.As(e.cause, target) }
