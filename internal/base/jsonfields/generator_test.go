package jsonfields_test

import (
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"time"
)

// These types have what reflect.StructOf cannot build: names, methods, cycles and unexported embedded fields.
type (
	Number        int
	number        int //nolint:unused // JSON must skip it
	Plain         struct{ A, B int }
	plain         struct{ A, Id int }
	namedPointer  *Plain
	namedKey      string
	keyWithMethod string
	rawCopy       jsontext.Value

	withMethod struct{ A int }
	withTwin   struct{ B int }
	withIsZero struct{ A int }

	cyclic struct {
		Next *cyclic `json:",embed"`
		A    int
	}
	unexportedEmbedded struct {
		plain
		number `json:",embed"` //nolint:unused // JSON must skip it
		Number
		b int //nolint:unused // JSON must skip it
	}
	unexportedNamed struct {
		plain      `json:"A"`
		withIsZero `json:"B,omitzero"`
	}
	// conflicting inherits neither method, because both have the same depth.
	conflicting struct {
		withMethod `json:"A"`
		withTwin
	}

	// A diamond reaches Plain twice. encoding/json stores its fields nevertheless.
	middle  struct{ Plain }
	left    struct{ middle }
	right   struct{ middle }
	diamond struct {
		left
		right
	}
)

func (*keyWithMethod) UnmarshalText([]byte) error { return nil }
func (withIsZero) IsZero() bool                   { return false }

func (w *withMethod) UnmarshalJSONFrom(in *jsontext.Decoder) error { return decodeValue(in, &w.A) }
func (w *withTwin) UnmarshalJSONFrom(in *jsontext.Decoder) error   { return decodeValue(in, &w.B) }

func decodeValue(in *jsontext.Decoder, into any) error {
	value, err := in.ReadValue()
	if err != nil {
		return err
	}
	return json.Unmarshal(value, into)
}

var declared = []reflect.Type{
	reflect.TypeFor[Plain](), reflect.TypeFor[namedPointer](), reflect.TypeFor[**Plain](), reflect.TypeFor[[]Plain](),
	reflect.TypeFor[withMethod](), reflect.TypeFor[cyclic](), reflect.TypeFor[unexportedEmbedded](),
	reflect.TypeFor[unexportedNamed](), reflect.TypeFor[conflicting](), reflect.TypeFor[diamond](), reflect.TypeFor[time.Time](),
	reflect.TypeFor[map[string]any](), reflect.TypeFor[map[namedKey]any](), reflect.TypeFor[map[keyWithMethod]any](),
	reflect.TypeFor[map[json.Number]any](), reflect.TypeFor[map[int]any](), reflect.TypeFor[jsontext.Value](), reflect.TypeFor[rawCopy](),
}

// There are few names, so that they often meet.
var (
	goNames  = []string{"A", "B", "Id", "ID", "K", "Größe"}
	tagNames = []string{
		"A", "a", "B", "id", "Id", "i_d", "i-d", "größe", "\u212a", "€", "a b", "-", "embed",
		"'A'", "'a,embed'", "a'b", "a-b'", "1'", `B"`, `A\`, "\xff",
	}
	tagOptions = []string{
		",embed", ",embed", ",embed", ",embed", ",case:strict", ",case:strict", ",case:ignore", ",omitempty", ",omitzero", ",",
		",inline", ",unknown", ",Embed", ",embedded", ",embed-x", ", embed", ",'embed'", ",embed:x",
		",case", ",case:", ",case:embed", ",case:strict x", ",case:stricter", ",case:'strict'", ",strict",
	}
)

// generator makes random struct types.
type generator struct {
	*rand.Rand
	made []reflect.Type // so that a type can occur twice
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g *generator) object(depth int) reflect.Type {
	var fields []reflect.StructField
	for range 1 + g.IntN(4) {
		f := g.field(depth)
		if !slices.ContainsFunc(fields, func(other reflect.StructField) bool { return other.Name == f.Name }) {
			fields = append(fields, f)
		}
	}

	t := reflect.StructOf(fields)
	g.made = append(g.made, t)
	return t
}

func (g *generator) field(depth int) reflect.StructField {
	f := reflect.StructField{Name: pick(g, goNames...), Type: reflect.TypeFor[int](), Tag: g.tag()}
	switch choice := g.IntN(8); {
	case choice < 3 && depth > 0:
		f.Type = g.object(depth - 1)
	case choice == 3 && len(g.made) > 0:
		f.Type = pick(g, g.made...)
	case choice == 4 || choice == 5:
		f.Type = pick(g, declared...)
	case choice == 6:
		f.Type = pick(g, reflect.TypeFor[map[string]any](), reflect.TypeFor[jsontext.Value]())
		f.Tag = pick(g, f.Tag, `json:",embed"`)
	}

	canBeEmbedded := f.Type.Kind() != reflect.Pointer && reflect.PointerTo(f.Type).NumMethod() == 0
	f.Anonymous = canBeEmbedded && g.IntN(2) == 0
	if g.IntN(4) == 0 {
		f.Type = reflect.PointerTo(f.Type)
	}
	return f
}

func (g *generator) tag() reflect.StructTag {
	tag := ""
	if g.IntN(3) == 0 {
		tag = pick(g, tagNames...)
	}
	for range g.IntN(3) {
		tag += pick(g, tagOptions...)
	}
	return reflect.StructTag(fmt.Sprintf("json:%q", tag))
}

// filler sets each part of a value to a number of its own, so that the JSON shows where a value comes from.
type filler struct{ count, depth int }

func (f *filler) fill(v reflect.Value) {
	f.count++
	f.depth++
	defer func() { f.depth-- }()

	switch t := v.Type(); {
	case t == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(int64(f.count), 0).UTC()))
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		v.SetBytes(fmt.Appendf(nil, `{"%d":0}`, f.count))
	case t.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(t, 1, 1))
		f.fill(v.Index(0))
	case t.Kind() == reflect.Map:
		key := reflect.New(t.Key()).Elem()
		f.fill(key)
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(key, reflect.ValueOf(0))
	case t.Kind() == reflect.Pointer && f.depth < 20:
		v.Set(reflect.New(t.Elem()))
		f.fill(v.Elem())
	case t.Kind() == reflect.Struct:
		for i := range t.NumField() {
			f.fill(fieldAt(v, []int{i}))
		}
	case t.Kind() == reflect.String:
		v.SetString(fmt.Sprint(f.count))
	case t.Kind() == reflect.Int:
		v.SetInt(int64(f.count))
	}
}

// fieldAt returns a field that can be read and set even if it is unexported. It allocates the pointers on the way.
func fieldAt(v reflect.Value, index []int) reflect.Value {
	for _, i := range index {
		if v.Kind() == reflect.Pointer && v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		v = reflect.Indirect(v).Field(i)
		v = reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
	}
	return v
}
