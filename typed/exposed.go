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

// This file closes the ways by which personal data could pass the encryption: inside of other fields, under other keys of
// the JSON, and in error messages.

// exposedField returns the name of a field in v that has the tag personal and a value, and is not among those that are
// encrypted. It returns "" if there is none.
func exposedField(v any, encrypted []personalField, isJSON bool) string {
	s := search{encrypted: encrypted, isJSON: isJSON}
	return s.in(reflect.ValueOf(v), nil, !isJSON)
}

type search struct {
	encrypted []personalField
	isJSON    bool
	seen      map[reference]bool // ends cycles
}

type reference struct {
	address uintptr
	length  int
	t       reflect.Type
	hidden  bool
}

// inside stands for an index that leads through something else than structs and pointers.
var inside = []int{-1}

// in searches a value. index leads to it from the event. hidden says that code of the program encodes the value, and may
// write fields that JSON leaves out. This ends at an interface, which may hold something like a logger that is in use.
func (s *search) in(v reflect.Value, index []int, hidden bool) (name string) {
	if !v.IsValid() || !mayHaveTags(v.Type()) || s.visited(v, index, hidden) {
		return ""
	}
	hidden = hidden || jsonshape.EncodesItself(v.Type())
	switch v.Kind() {
	case reflect.Pointer:
		return s.in(v.Elem(), index, hidden)
	case reflect.Interface:
		return s.in(v.Elem(), inside, false)
	case reflect.Struct:
		for i := 0; i < v.NumField() && name == ""; i++ {
			f, index := v.Type().Field(i), append(slices.Clip(index), i)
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
			name = cmp.Or(s.in(entries.Key(), inside, hidden), s.in(entries.Value(), inside, hidden))
		}
	default: // a slice or an array
		for i := 0; i < v.Len() && name == ""; i++ {
			name = s.in(v.Index(i), inside, hidden)
		}
	}
	return name
}

func (s *search) isEncrypted(index []int) bool {
	return slices.ContainsFunc(s.encrypted, func(f personalField) bool { return slices.Equal(f.index, index) })
}

// visited reports whether a pointer, map or slice was searched before. The way to encrypted fields does not count: a
// second pointer to their struct exposes them.
func (s *search) visited(v reflect.Value, index []int, hidden bool) bool {
	r := reference{t: v.Type(), hidden: hidden}
	switch v.Kind() {
	case reflect.Pointer:
		if slices.ContainsFunc(s.encrypted, func(f personalField) bool {
			return len(index) < len(f.index) && slices.Equal(f.index[:len(index)], index)
		}) {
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

var typesWithTags sync.Map // reflect.Type to the result of mayHaveTags

// mayHaveTags reports whether a type contains the tag personal or an interface.
func mayHaveTags(t reflect.Type) bool {
	if known, ok := typesWithTags.Load(t); ok {
		return known.(bool)
	}
	seen := make(map[reflect.Type]bool)
	var visit func(t reflect.Type) bool
	visit = func(t reflect.Type) bool {
		// The state of a message leads to the tables of its package, which other goroutines change.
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
			return t.Kind() == reflect.Interface
		}
	}
	may := visit(t)
	typesWithTags.Store(t, may)
	return may
}

// checkKeys returns an error if the personal fields of v are in its JSON under other keys than their own. It encodes the
// event again without them: all other keys must stay the same.
func checkKeys(v any, fields []personalField, all map[string]json.RawMessage) error {
	event := reflect.Indirect(reflect.ValueOf(v))
	if len(fields) == 0 || !event.IsValid() {
		return nil
	}
	doubtful := jsonshape.EncodesItself(event.Type())
	var names []string
	for _, f := range fields {
		if value, err := event.FieldByIndexErr(f.index); err == nil && !value.IsZero() {
			doubtful = doubtful || !f.hasOwnKey || all[f.key] == nil
			names = append(names, f.name)
		}
	}
	if !doubtful || names == nil {
		return nil
	}
	for _, f := range fields {
		event = without(event, f.index)
	}
	if sameOtherKeys(event.Interface(), fields, all) || sameOtherKeys(event.Addr().Interface(), fields, all) {
		return nil
	}
	return fmt.Errorf("the personal data of %s would be stored in plaintext under another JSON key: name the embedded field, "+
		"remove the option embed, and make MarshalJSON or MarshalJSONTo write each personal field only under its own JSON key, even when it is zero",
		strings.Join(names, " or "))
}

// without returns a copy of v in which a field is zero.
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
	defer func() { _ = recover() }() // MarshalJSON may not expect a nil field. Then the result is false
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

// discreet returns a function that encodes or decodes like f, but whose errors and panics do not quote the data.
func discreet[In, Out any](f func(In) (Out, error)) func(In) (Out, error) {
	return func(in In) (Out, error) {
		defer func() {
			switch v := recover().(type) {
			case nil:
			case runtime.Error:
				panic(v)
			default:
				panic(fmt.Sprintf("typed: panic with a value of type %T, %s", v, leftOut))
			}
		}()
		out, err := f(in)
		if err != nil {
			err = discreetError{err}
		}
		return out, err
	}
}

const leftOut = "whose message is omitted because it may contain personal data"

// discreetError hides the text of an error. It has no method Unwrap, because some loggers print all causes.
type discreetError struct{ cause error }

func (e discreetError) Error() string {
	if loss, ok := nilerror.As[*jsonshape.LossError](e.cause); ok {
		return loss.Error()
	}
	if wrong, ok := nilerror.As[*json.UnmarshalTypeError](e.cause); ok {
		return fmt.Sprintf("a JSON value does not fit the Go type %v: use errors.As to get the %T, %s", wrong.Type, wrong, leftOut)
	}
	cause := e.cause
	for errors.Unwrap(cause) != nil {
		cause = errors.Unwrap(cause)
	}
	return fmt.Sprintf("error of type %T, %s: use errors.As to get it", cause, leftOut)
}

func (e discreetError) Is(target error) bool { return errors.Is(e.cause, target) }
func (e discreetError) As(target any) bool   { return errors.As(e.cause, target) }
