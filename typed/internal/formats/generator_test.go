package formats_test

import (
	"encoding/json"
	"fmt"
	"math/big"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/google/uuid"
)

// generator makes random structs, edits them as a programmer might, and gives them values.
type generator struct{ *rand.Rand }

func pick[T any](g generator, choices ...T) T { return choices[g.IntN(len(choices))] }

type label string

// leaves has a value of each type without fields. None is zero, so that a loss shows.
var leaves = []any{
	true, "text", label("label"), int8(1), int64(2), uint16(3), float32(4.5), 5.25, []byte("bytes"), json.Number("6.5"), time.Duration(7),
	time.Unix(8, 0).UTC(), uuid.UUID([16]byte{9}), netip.MustParseAddr("10.0.0.1"), big.NewInt(11), json.RawMessage(`[12]`),
}

// There are few names, so that they often meet.
var (
	goNames = []string{"A", "B", "Id", "ID", "İd", "Größe", "Inner"}
	keys    = []string{"", "", "", "", "a", "B", "id", "größe", "a.b", "inner", "-"}
	options = []string{"", "", "", "", ",", ",omitempty", ",omitzero", ",string", ",embed", ",embed", ",case:strict"}
)

func (g generator) anyType(depth int) reflect.Type {
	switch {
	case depth == 0 || g.IntN(2) == 0:
		return reflect.TypeOf(pick(g, leaves...))
	case g.IntN(2) == 0:
		return g.object(depth)
	default:
		return g.wrap(g.anyType(depth - 1))
	}
}

func (g generator) wrap(t reflect.Type) reflect.Type {
	key := reflect.TypeOf(pick[any](g, "", label(""), int64(0), int8(0), uuid.UUID{}))
	if t.Kind() == reflect.Pointer { // before Go 1.27, the option string does not reach through two pointers
		return reflect.SliceOf(t)
	}
	return pick(g, reflect.PointerTo(t), reflect.SliceOf(t), reflect.ArrayOf(1+g.IntN(2), t), reflect.MapOf(key, t))
}

func (g generator) object(depth int) reflect.Type {
	fields := make([]reflect.StructField, 1+g.IntN(3))
	for i := range fields {
		fields[i] = g.field(depth - 1)
	}
	return structOf(fields)
}

func (g generator) field(depth int) reflect.StructField {
	return reflect.StructField{Name: pick(g, goNames...), Type: g.anyType(depth), Tag: g.tag(), Anonymous: g.IntN(2) == 0}
}

func (g generator) tag() reflect.StructTag {
	return reflect.StructTag(fmt.Sprintf("json:%q", pick(g, keys...)+pick(g, options...)))
}

// structOf makes the fields valid: it keeps the first of each name, and embeds only our own structs, which have no methods.
func structOf(fields []reflect.StructField) reflect.Type {
	var valid []reflect.StructField
	for _, f := range fields {
		f.Anonymous = f.Anonymous && isObject(withoutPointer(f.Type))
		if !slices.ContainsFunc(valid, func(other reflect.StructField) bool { return other.Name == f.Name }) {
			valid = append(valid, f)
		}
	}
	return reflect.StructOf(valid)
}

func isObject(t reflect.Type) bool { return t.Kind() == reflect.Struct && t.Name() == "" }

func withoutPointer(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

func leafOf(t reflect.Type) (value reflect.Value, isLeaf bool) {
	i := slices.IndexFunc(leaves, func(leaf any) bool { return reflect.TypeOf(leaf) == t })
	if i < 0 {
		return value, false
	}
	return reflect.ValueOf(leaves[i]), true
}

// edit changes one or two things at any depth of a struct.
func (g generator) edit(t reflect.Type) reflect.Type {
	for range 1 + g.IntN(2) {
		t = g.editObject(t)
	}
	return t
}

func (g generator) editType(t reflect.Type) reflect.Type {
	_, isLeaf := leafOf(t)
	switch {
	case g.IntN(6) == 0:
		return g.wrap(t)
	case isLeaf || g.IntN(6) == 0:
		return g.anyType(1)
	case isObject(t):
		return g.editObject(t)
	default:
		inner := pick(g, t.Elem(), g.editType(t.Elem()))
		return pick(g, inner, g.wrap(inner), g.wrap(inner))
	}
}

func (g generator) editObject(t reflect.Type) reflect.Type {
	fields := fieldsOf(t)
	if len(fields) == 0 {
		return g.object(1)
	}
	i := g.IntN(len(fields))
	switch f := &fields[i]; g.IntN(12) {
	case 0:
		f.Name = pick(g, goNames...)
	case 1:
		f.Tag = g.tag()
	case 2:
		f.Anonymous = !f.Anonymous
	case 3:
		fields = slices.Insert(fields, i, g.field(1))
	case 4:
		fields = slices.Delete(fields, i, i+1)
	case 5:
		slices.Reverse(fields)
	case 6:
		inner := structOf(fields[i:])
		fields = append(fields[:i], reflect.StructField{Name: "Common", Type: pick(g, inner, reflect.PointerTo(inner)), Anonymous: true})
	case 7:
		if isObject(f.Type) {
			fields = slices.Replace(fields, i, i+1, fieldsOf(f.Type)...)
		}
	default:
		f.Type = g.editType(f.Type)
	}
	return structOf(fields)
}

func fieldsOf(t reflect.Type) (fields []reflect.StructField) {
	for f := range t.Fields() {
		fields = append(fields, reflect.StructField{Name: f.Name, Type: f.Type, Tag: f.Tag, Anonymous: f.Anonymous})
	}
	return fields
}

func (g generator) fill(v reflect.Value) {
	t := v.Type()
	if leaf, isLeaf := leafOf(t); isLeaf {
		v.Set(leaf)
		return
	}
	switch t.Kind() {
	case reflect.Struct:
		for i := range t.NumField() {
			if t.Field(i).IsExported() {
				g.fill(v.Field(i))
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		g.fill(v.Elem())
	case reflect.Map:
		key, element := reflect.New(t.Key()).Elem(), reflect.New(t.Elem()).Elem()
		g.fill(key)
		g.fill(element)
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(key, element)
	case reflect.Slice:
		length := 1 + g.IntN(3)
		v.Set(reflect.MakeSlice(t, length, length))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			g.fill(v.Index(i))
		}
	default:
		panic("no value for " + t.String())
	}
}
