// Package shapes makes Go types and values of many shapes, for tests of what JSON stores. Some of them lose content in
// JSON. The same seed gives the same types and values.
package shapes

import (
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"time"
	"unsafe"
)

// Secret is in each string of a field with the tag personal, and in no other string.
const Secret = "SECRET"

// Generator makes types and values. It is not safe for concurrent use.
type Generator struct {
	// Personal adds fields with the tag personal, at all depths.
	Personal bool

	random *rand.Rand
}

// New returns a generator without personal fields.
func New(seed uint64) *Generator { return &Generator{random: rand.New(rand.NewPCG(seed, 0))} }

// Types that reflect cannot make, because they have names or methods.
type (
	// Base is for embedding.
	Base struct{ Note, F0 string }
	// Card has a personal field.
	Card struct {
		Person string
		Holder string `personal:"Person"`
	}
	// Stamped has the JSON methods of its time, which leave out Note.
	Stamped struct {
		time.Time
		Note string
	}
	// Code has a hidden field, and methods that store it. They have pointer receivers.
	Code   struct{ text string }
	hidden struct{ count int }
)

// MarshalJSON returns the bytes of the text.
func (c *Code) MarshalJSON() ([]byte, error) { return json.Marshal([]byte(c.text)) }

// UnmarshalJSON reads what MarshalJSON returns.
func (c *Code) UnmarshalJSON(data []byte) error {
	var text []byte
	err := json.Unmarshal(data, &text)
	c.text = string(text)
	return err
}

var (
	stringType = reflect.TypeFor[string]()
	common     = typesOf("", "", 0, int8(0), uint64(0), 0.0, false, []byte{}, time.Time{}, time.Second)
	unusual    = append(typesOf(big.Int{}, &big.Int{}, netip.Addr{}, json.RawMessage{}, Code{}, Stamped{}, hidden{}),
		reflect.TypeFor[any](), reflect.TypeFor[any]())
	tags = []string{"-", "same", "same", ",omitempty", ",omitzero", ",string", ",inline", ",unknown", ",embed", "'a b'", "-,"}
)

func typesOf(values ...any) (types []reflect.Type) {
	for _, v := range values {
		types = append(types, reflect.TypeOf(v))
	}
	return types
}

func pick[T any](g *Generator, from ...T) T { return from[g.random.IntN(len(from))] }

func (g *Generator) oneIn(n int) bool { return g.random.IntN(n) == 0 }

// Type returns a struct type.
func (g *Generator) Type() reflect.Type { return g.structType(0) }

func (g *Generator) structType(depth int) reflect.Type {
	var fields []reflect.StructField
	personal := g.Personal && (depth == 0 || g.oneIn(8))
	if personal {
		fields = append(fields, reflect.StructField{Name: "Person", Type: stringType})
	}
	for i := range 1 + g.random.IntN(3) {
		f := reflect.StructField{Name: fmt.Sprint("F", i), Type: g.fieldType(depth + 1)}
		switch {
		case g.oneIn(20):
			f.Name, f.PkgPath = fmt.Sprint("f", i), reflect.TypeFor[hidden]().PkgPath()
		case i == 1 && g.oneIn(4):
			f.Name, f.Anonymous, f.Type = "Base", true, pick(g, typesOf(Base{}, &Base{})...)
		case g.oneIn(3):
			f.Tag = reflect.StructTag(fmt.Sprintf("json:%q ", pick(g, tags...)))
		}
		if personal && g.oneIn(2) {
			f.Tag += `personal:"Person"`
		}
		fields = append(fields, f)
	}
	return reflect.StructOf(fields)
}

func (g *Generator) fieldType(depth int) reflect.Type {
	if depth > 3 || g.oneIn(2) {
		if g.oneIn(3) {
			return pick(g, unusual...)
		}
		return pick(g, common...)
	}
	switch g.random.IntN(6) {
	case 0:
		return reflect.PointerTo(g.fieldType(depth + 1))
	case 1:
		return reflect.SliceOf(g.fieldType(depth + 1))
	case 2:
		return reflect.ArrayOf(2, g.fieldType(depth+1))
	case 3:
		return reflect.MapOf(pick(g, typesOf("", 0, netip.Addr{})...), g.fieldType(depth+1))
	default:
		return g.structType(depth)
	}
}

// Value returns an addressable value of a type that Type has returned.
func (g *Generator) Value(t reflect.Type) reflect.Value { return g.value(t, "text") }

// value returns a value whose strings begin with text.
func (g *Generator) value(t reflect.Type, text string) reflect.Value {
	v := reflect.New(t).Elem()
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		zone := pick(g, time.UTC, time.UTC, time.FixedZone("CET", 3600), time.FixedZone("", -7200), time.FixedZone("LMT", 1172))
		*p = time.Unix(g.random.Int64N(1<<31), g.random.Int64N(1e9)).In(zone)
	case *big.Int:
		p.Lsh(big.NewInt(g.random.Int64N(5)), 70)
	case *netip.Addr:
		*p = netip.MustParseAddr(pick(g, "192.0.2.1", "2001:db8::1"))
	case *json.RawMessage:
		*p = json.RawMessage(pick(g, `{"a":1}`, `[true]`, `"`+text+`"`))
	case *any:
		*p = pick[any](g, nil, 7, 1.5, text, []string{text}, map[string]any{"a": 1}, Base{Note: text}, hidden{1},
			map[string]string{"$person": "7", "$sealed": "5QMba2tjele06+jX2StYpz7u5tQazFG0/K0BLpWyNbCuNUYb/VOqmV0="})
		if g.Personal && g.oneIn(3) {
			*p = pick[any](g, Card{"7", Secret}, []any{&Card{"7", Secret}})
		}
	default:
		g.fill(v, text)
	}
	return v
}

func (g *Generator) fill(v reflect.Value, text string) {
	t := v.Type()
	if t.Kind() != reflect.Struct && g.oneIn(8) {
		return
	}
	switch t.Kind() {
	case reflect.Struct:
		for i := range t.NumField() {
			f, text := t.Field(i), text
			if f.Tag.Get("personal") != "" {
				text = Secret
			}
			field(v, i).Set(g.value(f.Type, text))
		}
	case reflect.Pointer:
		v.Set(g.value(t.Elem(), text).Addr())
	case reflect.Slice, reflect.Array:
		if t.Kind() == reflect.Slice {
			n := g.random.IntN(3)
			v.Set(reflect.MakeSlice(t, n, n))
		}
		for i := range v.Len() {
			v.Index(i).Set(g.value(t.Elem(), text))
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(t))
		for range g.random.IntN(3) {
			v.SetMapIndex(g.value(t.Key(), text), g.value(t.Elem(), text))
		}
	case reflect.String:
		v.SetString(text + pick(g, "", "", "1", "2", " ä", "<&>", "\"\n", "\x00", "\ufffd", `"$sealed"`, "\xff"))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Float64:
		v.SetFloat(pick(g, 0.1, -2, 3, 1e21, 1e-7, math.MaxFloat64, math.Inf(1)))
	case reflect.Uint8, reflect.Uint64:
		v.SetUint(g.random.Uint64())
	default:
		v.SetInt(g.random.Int64())
	}
}

// field returns a field of an addressable struct. It can be read and set also if it is not exported.
func field(v reflect.Value, i int) reflect.Value {
	f := v.Field(i)
	return reflect.NewAt(f.Type(), unsafe.Pointer(f.UnsafeAddr())).Elem() //nolint:gosec // the type is that of the field
}
