package jsonfields

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
)

// Role says what encoding/json does with a field.
type Role int

// The roles of a field.
const (
	Keyed      Role = iota // its value is stored under its key
	Inlined                // it is a struct whose fields go into the object of its parent, whatever methods it has
	Fallback               // it is a map or a jsontext.Value that holds the keys of its parent that no field has
	Ignored                // its tag is "-"
	Unexported             // encoding/json cannot reach it
)

// Field is a field of a struct, as encoding/json sees it without regard to the other fields.
type Field struct {
	reflect.StructField
	Role Role
	Key  string // empty unless the role is Keyed

	// TagText is the json tag, and TagName and TagOptions are its parts between the commas. They are as the user wrote
	// them, for the stored formats that quote them. What they mean is in the other fields.
	TagText, TagName string
	TagOptions       []string

	HasEmbed bool // the tag has the option embed, which has no effect if the role is Keyed
	IsStrict bool // the key matches only in its own case, because of the option case:strict

	isNamed bool // the tag has a valid name
}

// Declared returns the fields that a struct type declares itself.
func Declared(t reflect.Type) []Field {
	fields := make([]Field, t.NumField())
	for i := range fields {
		fields[i] = Parse(t.Field(i))
	}
	return fields
}

// Parse returns how encoding/json sees one field.
func Parse(declared reflect.StructField) Field {
	text := declared.Tag.Get("json")
	parts := strings.Split(text, ",")
	name := nameIn(parts[0])
	given := optionsIn(parts[1:])
	if given.embed && name == "" {
		given = options{embed: true} // the other options are dropped, even if the type cannot be inlined
	}

	f := Field{
		StructField: declared,
		TagText:     text,
		TagName:     parts[0],
		TagOptions:  parts[1:],
		HasEmbed:    given.embed,
		IsStrict:    given.strictCase && !given.ignoreCase,
		isNamed:     name != "",
	}
	f.Role = f.role(given)
	if f.Role == Keyed {
		f.Key = cmp.Or(name, f.Name)
	}
	return f
}

func (f Field) role(given options) Role {
	isStruct := f.Target().Kind() == reflect.Struct
	isEmbeddedStruct := f.Anonymous && isStruct
	embeds := !f.isNamed && (f.HasEmbed || isEmbeddedStruct)

	switch {
	case f.TagText == "-":
		return Ignored
	case !f.IsExported() && !isEmbeddedStruct:
		return Unexported
	case embeds && isStruct:
		return Inlined
	case embeds && canHoldKeys(f.Target()):
		return Fallback
	case !f.IsExported() && needsMethods(f.Target(), given):
		return Unexported
	default:
		return Keyed
	}
}

// Target returns the type of the field, or the type that it points to. A named pointer type is not followed.
func (f Field) Target() reflect.Type {
	if f.Type.Kind() == reflect.Pointer && f.Type.Name() == "" {
		return f.Type.Elem()
	}
	return f.Type
}

// HasOwnKey reports whether a field is certain to be stored as one value under its key, unless another field has that
// key too. It is false for any option but omitempty, omitzero and string, because a later Go may give an option a
// meaning, as 1.27 did for embed.
func (f Field) HasOwnKey() bool {
	isUnusual := func(option string) bool { return option != "omitempty" && option != "omitzero" && option != "string" }
	return f.Role == Keyed && !f.Anonymous && !slices.ContainsFunc(f.TagOptions, isUnusual)
}

// canHoldKeys reports whether a type can be that of a Fallback.
func canHoldKeys(t reflect.Type) bool {
	if t.Kind() == reflect.Map {
		return t.Key().Kind() == reflect.String && !HasMethods(t.Key())
	}
	return t == reflect.TypeFor[json.RawMessage]()
}

// needsMethods reports whether encoding/json/v2 would have to call a method of a field, which it cannot do for an
// unexported one.
func needsMethods(t reflect.Type, given options) bool {
	callsIsZero := given.omitZero && reflect.PointerTo(t).Implements(reflect.TypeFor[interface{ IsZero() bool }]())
	return HasMethods(t) || callsIsZero
}
