package typed

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/base/jsonfields"
	"github.com/goeventstore/eventstore/internal/base/personal"
)

// personalTag is the struct tag for personal data. Its value names the field that identifies the person.
const personalTag = personal.Tag

// personalField describes a struct field that is encrypted, and the field that identifies the person it belongs to.
type personalField struct {
	name, key string // the encrypted field's name in Go and in JSON
	person    string // the JSON key of the field with the person's ID
	// ownPerson is the JSON key of the ID field in the same struct as the encrypted field. If that struct is embedded,
	// an outer field can shadow this ID. Encoding then fails if the two IDs name different people.
	ownPerson       string
	index           []int        // the path to the field, for reflect.Value.FieldByIndex
	personIndex     []int        // the path to the field with the person's ID
	hasOwnKey       bool         // false if JSON may inline the field into its parent, or store it under another key
	hasLoggedZeroID *atomic.Bool // set once an unset person ID has been logged for this field
}

// personalFields returns the fields of a type that are encrypted. It panics if a tag is not valid.
func personalFields(t reflect.Type) (fields []personalField) {
	event := elementOf(t)
	if event.Kind() != reflect.Struct {
		return nil
	}

	seen := make(map[reflect.Type]bool)
	var visit func(in reflect.Type, index []int, nested bool)
	visit = func(in reflect.Type, index []int, nested bool) {
		if in.Kind() != reflect.Struct || seen[in] {
			return
		}
		seen[in] = true

		for _, f := range jsonfields.Declared(in) {
			f.Index = slices.Concat(index, f.Index)
			_, isTagged := f.Tag.Lookup(personalTag)
			switch {
			case personal.IsMistyped(f.StructField, event):
				panic(wrongTag(event, f.Name,
					`cannot be read: write it as personal:"Field", with only a space between it and other tags`))
			case isTagged && nested:
				panic(wrongTag(event, f.Name, "is nested in another field: tag the outer field instead"))
			case isTagged:
				fields = append(fields, newPersonalField(event, in, f))
			}

			// The fields of an inlined struct are in the same JSON object, so they do not count as nested.
			visit(elementOf(f.Type), f.Index, nested || f.Role != jsonfields.Inlined)
		}
	}
	visit(event, nil, !isStruct(t))

	for _, f := range fields {
		if slices.ContainsFunc(fields, func(other personalField) bool { return other.key == f.person }) {
			panic(wrongTag(event, f.name,
				"names a field that is also tagged: the field that identifies the person must stay in plaintext"))
		}
	}
	return fields
}

// newPersonalField describes a tagged field of the struct in, which is the event or is inlined into it. It panics if
// the tag is not valid.
func newPersonalField(event, in reflect.Type, f jsonfields.Field) personalField {
	name := f.Tag.Get(personalTag)
	person, personKey := personOf(event, name)
	if name == f.Name || personKey == "" || keyOf(f) == "" {
		panic(wrongTag(event, f.Name,
			fmt.Sprintf("is %q: it must name another field that appears in the JSON and identifies the person", name)))
	}

	_, ownPersonKey := personOf(in, name)
	return personalField{
		name:            f.Name,
		key:             keyOf(f),
		person:          personKey,
		ownPerson:       ownPersonKey,
		index:           f.Index,
		personIndex:     person,
		hasOwnKey:       f.HasOwnKey(),
		hasLoggedZeroID: new(atomic.Bool),
	}
}

// personOf returns the path and the JSON key of the field that a tag names. The key is "" if JSON has no such field.
func personOf(t reflect.Type, name string) (index []int, key string) {
	f, exists := personal.FieldNamed(t, name)
	if !exists {
		return nil, ""
	}
	return f.Index, keyOf(jsonfields.Parse(f))
}

// keyOf returns the JSON key of a field, or "" if the field is not encoded. For a field whose content is inlined, it
// returns the Go name, because a marshaling method of the event may write the field under that key.
func keyOf(f jsonfields.Field) string {
	switch {
	case !f.IsExported():
		return ""
	case f.Role == jsonfields.Inlined || f.Role == jsonfields.Fallback:
		return f.Name
	default:
		return f.Key
	}
}

func wrongTag(event reflect.Type, field, problem string) string {
	return fmt.Sprintf("typed: the %s tag on field %s of %v %s", personalTag, field, event, problem)
}

// lostPersonalTag returns the name of a field of t that has no personal tag, although the field of old with the same
// name or key has one. It returns "" if there is none. old may be nil.
func lostPersonalTag(old, t reflect.Type) string {
	wasPersonal, wasPlaintext := splitByTag(old)
	isPersonal, isPlaintext := splitByTag(t)

	for _, f := range isPlaintext {
		sameName := func(other jsonfields.Field) bool { return other.Name == f.Name }
		sameKey := func(other jsonfields.Field) bool { return keyOf(other) == keyOf(f) }
		similarKey := func(other jsonfields.Field) bool { return strings.EqualFold(keyOf(other), keyOf(f)) }
		sameField := func(other jsonfields.Field) bool { return sameName(other) && sameKey(other) }

		// Inlined structs can have fields of the same name, so another field may have kept the tag.
		nameLostTag := slices.ContainsFunc(wasPersonal, sameName) && !slices.ContainsFunc(isPersonal, sameName)
		keyLostTag := slices.ContainsFunc(wasPersonal, similarKey) && !slices.ContainsFunc(isPersonal, sameKey)
		if (nameLostTag || keyLostTag) && !slices.ContainsFunc(wasPlaintext, sameField) {
			return f.Name
		}
	}
	return ""
}

// splitByTag returns the encoded fields of an event with and without a personal tag. t may be nil.
//
// They include the fields of an embedded struct that a name in its tag moves into an object of its own, because its
// declaration still presents them as fields of the event.
func splitByTag(t reflect.Type) (tagged, plaintext []jsonfields.Field) {
	seen := make(map[reflect.Type]bool)
	var visit func(t reflect.Type)
	visit = func(t reflect.Type) {
		if t == nil || !isStruct(t) || seen[elementOf(t)] {
			return
		}
		seen[elementOf(t)] = true

		for _, m := range jsonfields.Of(elementOf(t)) {
			isTagged := m.Tag.Get(personalTag) != ""
			switch {
			case keyOf(m.Field) == "":
			case isTagged:
				tagged = append(tagged, m.Field)
			case m.IsStored || m.Role == jsonfields.Inlined:
				plaintext = append(plaintext, m.Field)
			}

			isEmbedded := m.Anonymous || m.HasEmbed
			if isEmbedded && m.Role == jsonfields.Keyed && !isTagged {
				visit(m.Type)
			}
		}
	}

	visit(t)
	return tagged, plaintext
}

// isStruct reports whether a type is a struct or a pointer to one.
func isStruct(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.Kind() == reflect.Struct
}

// elementOf strips all pointers, slices, arrays and maps from a type. For example, both []*T and T yield T.
func elementOf(t reflect.Type) reflect.Type {
	for seen := make(map[reflect.Type]bool); !seen[t]; t = t.Elem() { // a map type can have itself as its element
		seen[t] = true
		if k := t.Kind(); k != reflect.Pointer && k != reflect.Slice && k != reflect.Array && k != reflect.Map {
			break
		}
	}
	return t
}
