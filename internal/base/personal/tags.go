package personal

import (
	"reflect"
	"strings"
	"sync"

	"github.com/goeventstore/eventstore/internal/base/jsonfields"
	"github.com/goeventstore/eventstore/internal/base/lazy"
)

// Tag is the key of the struct tag that marks personal data. Its value names the field that identifies the person.
const Tag = "personal"

// almostTag matches what may be meant as that tag, in any case, with a slip in its letters or its punctuation.
var almostTag = lazy.Regexp(`(?:^|["\s,;])(?i:p[ersonal]{6,8})\s*[:=]\s*["']?(\w+)`)

// IsMistyped reports whether a field has no personal tag, but something that was meant as one, such as Personal:"ID" or
// json:"name",personal:"ID". That must name a field of the event, so that a description with the word does not count.
func IsMistyped(f reflect.StructField, event reflect.Type) bool {
	if _, isTagged := f.Tag.Lookup(Tag); isTagged || f.Tag == "" {
		return false
	}

	found := almostTag().FindStringSubmatch(string(f.Tag))
	if found == nil {
		return false
	}
	_, exists := FieldNamed(event, found[1])
	return exists
}

// FieldNamed returns the field of a struct that a tag means by a Go name. That is the field that Go selects, or else
// the only one with that name among the fields that JSON stores, which include those behind the option embed.
func FieldNamed(event reflect.Type, name string) (f reflect.StructField, exists bool) {
	if f, exists := event.FieldByName(name); exists {
		return f, true
	}

	matches := 0
	for _, m := range jsonfields.Of(event) {
		if m.IsStored && m.Name == name {
			f = m.StructField
			matches++
		}
	}
	return f, matches == 1
}

// field is what a search needs to know about a field of a struct.
type field struct {
	jsonfields.Field
	isTagged bool // also if the tag is mistyped
	// mayBeForeign means that the tag cannot name an exported field, like the personal:"true" of another library.
	mayBeForeign bool
}

var structs sync.Map // caches the result of fieldsOf for each reflect.Type

func fieldsOf(t reflect.Type) []field {
	if known, isKnown := structs.Load(t); isKnown {
		return known.([]field)
	}

	fields := make([]field, t.NumField())
	for i, f := range jsonfields.Declared(t) {
		person, isTagged := f.Tag.Lookup(Tag)
		fields[i] = field{f, isTagged || IsMistyped(f.StructField, t), isTagged && person == strings.ToLower(person)}
	}
	structs.Store(t, fields)
	return fields
}
