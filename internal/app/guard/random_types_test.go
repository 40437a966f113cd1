package guard_test

import (
	"fmt"
	"io"
	"maps"
	"math/big"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/internal/app/guard"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
)

type locked struct {
	sync.RWMutex
	counts map[string]int
}

var (
	zone = time.FixedZone("east", 3600)

	// leaves makes the values of the types that randomType does not compose.
	leaves = map[reflect.Type]func(n int) any{
		reflect.TypeFor[int]():       func(n int) any { return n },
		reflect.TypeFor[uint8]():     func(n int) any { return uint8(n) },
		reflect.TypeFor[string]():    func(n int) any { return fmt.Sprint(n) },
		reflect.TypeFor[struct{}]():  func(int) any { return struct{}{} },
		reflect.TypeFor[time.Time](): func(n int) any { return time.Unix(int64(n), 0).In(zone) },
		reflect.TypeFor[big.Int]():   func(n int) any { return *new(big.Int).Lsh(big.NewInt(int64(n+1)), 100) },
		reflect.TypeFor[error]():     func(int) any { return io.EOF },
		reflect.TypeFor[*locked]():   func(n int) any { return &locked{counts: map[string]int{"": n}} },
		reflect.TypeFor[*wrapperspb.BytesValue](): func(n int) any {
			message := wrapperspb.Bytes([]byte{byte(n)})
			_ = proto.Size(message) // fills its unexported fields
			return message
		},
	}
	leafTypes = slices.SortedFunc(maps.Keys(leaves), func(a, b reflect.Type) int { return strings.Compare(a.String(), b.String()) })
)

// generator builds random types and values. The same seed gives the same value in other memory.
type generator struct {
	*rand.Rand
	variables []reflect.Value // those to which a later pointer can point
	values    []reflect.Value // the pointers, maps and slices that can be used again
}

func (g *generator) randomType(depth int) reflect.Type {
	if depth == 0 {
		return leafTypes[g.IntN(len(leafTypes))]
	}

	elem := g.randomType(g.IntN(depth))
	switch g.IntN(7) {
	case 0:
		return reflect.PointerTo(elem)
	case 1:
		return reflect.SliceOf(elem)
	case 2:
		return reflect.ArrayOf(g.IntN(3), elem)
	case 3:
		return reflect.MapOf(reflect.TypeFor[int](), elem)
	case 4:
		return reflect.TypeFor[any]()
	}

	// Fields of related types make aliases likely.
	var fields []reflect.StructField
	list := reflect.SliceOf(elem)
	for i, t := range []reflect.Type{elem, list, g.randomType(depth - 1), list, reflect.PointerTo(elem), elem} {
		fields = append(fields, reflect.StructField{Name: fmt.Sprint("f", i), PkgPath: "unexported", Type: t})
	}
	return reflect.StructOf(fields)
}

func (g *generator) fill(v reflect.Value, depth int) {
	g.variables = append(g.variables, v)
	if leaf := leaves[v.Type()]; leaf != nil {
		v.Set(reflect.ValueOf(leaf(g.IntN(100))))
		return
	}

	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			g.fill(jsonshape.Field(v, i), depth)
		}
	case reflect.Array:
		for i := range v.Len() {
			g.fill(v.Index(i), depth)
		}
	default:
		if depth > 0 && g.IntN(8) > 0 && !g.alias(v) {
			g.allocate(v, depth-1)
		}
	}
}

// alias sometimes makes a reference refer to memory that exists, which can close a cycle.
func (g *generator) alias(v reflect.Value) bool {
	options := slices.Clone(g.values)
	for _, variable := range g.variables {
		options = append(options, variable.Addr())
	}
	options = slices.DeleteFunc(options, func(o reflect.Value) bool { return !o.Type().AssignableTo(v.Type()) })
	if len(options) == 0 || g.IntN(2) == 0 {
		return false
	}

	chosen := options[g.IntN(len(options))]
	if chosen.Kind() == reflect.Slice {
		first := g.IntN(chosen.Len() + 1)
		chosen = chosen.Slice(first, first+g.IntN(chosen.Len()-first+1))
	}
	v.Set(chosen)
	return true
}

func (g *generator) allocate(v reflect.Value, depth int) {
	switch t := v.Type(); t.Kind() { //nolint:exhaustive // randomType makes no other references
	case reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		g.fill(v.Elem(), depth)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(t, g.IntN(5), 6))
		g.values = append(g.values, reflect.ValueOf(v.Interface()))
		for i := range v.Len() {
			g.fill(v.Index(i), depth)
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(t))
		g.values = append(g.values, reflect.ValueOf(v.Interface()))
		for key := range g.IntN(3) {
			v.SetMapIndex(reflect.ValueOf(key), g.value(t.Elem(), depth))
		}
	case reflect.Interface:
		v.Set(g.value(g.randomType(2), depth))
	}
}

func (g *generator) value(t reflect.Type, depth int) reflect.Value {
	v := reflect.New(t).Elem()
	g.fill(v, depth)
	return v
}

// scribbler changes all that a value leads to, once for each way that leads there. So two values are equal afterwards
// only if they have the same aliases.
type scribbler struct{ path map[any]bool }

func (s scribbler) change(v reflect.Value) {
	if v.Type() == reflect.TypeFor[time.Time]() || v.Type() == reflect.TypeFor[error]() {
		return
	}

	switch v.Kind() { //nolint:exhaustive // the others cannot be changed in place
	case reflect.Int:
		v.SetInt(v.Int() + 1)
	case reflect.Uint8, reflect.Uint:
		v.SetUint(v.Uint() + 1)
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).Name != "state" { // the type information of a protobuf message
				s.change(jsonshape.Field(v, i))
			}
		}
	case reflect.Array:
		for i := range v.Len() {
			s.change(v.Index(i))
		}
	case reflect.Interface:
		if !v.IsNil() {
			v.Set(s.changed(v.Elem()))
		}
	case reflect.Pointer, reflect.Slice, reflect.Map:
		s.follow(v)
	}
}

func (s scribbler) follow(v reflect.Value) {
	key := [2]any{v.Type(), v.UnsafePointer()}
	if v.IsNil() || s.path[key] || len(s.path) > 5 {
		return
	}
	s.path[key] = true
	defer delete(s.path, key)

	switch v.Kind() { //nolint:exhaustive // see change
	case reflect.Pointer:
		s.change(v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			s.change(v.Index(i))
		}
	case reflect.Map:
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
		for _, key := range keys {
			v.SetMapIndex(key, s.changed(v.MapIndex(key)))
		}
	}
}

func (s scribbler) changed(v reflect.Value) reflect.Value {
	variable := reflect.New(v.Type()).Elem()
	variable.Set(v)
	s.change(variable)
	return variable
}

func scribble(value any) any {
	scribbler{make(map[any]bool)}.change(reflect.ValueOf(&value).Elem())
	return value
}

func TestTheCopyOfARandomValueIsEqualAndApart(t *testing.T) {
	for seed := range uint64(1000) {
		build := func() any {
			g := generator{Rand: rand.New(rand.NewPCG(seed, 2))}
			return g.value(g.randomType(4), 4).Addr().Interface()
		}
		g := guardOf(reflect.TypeOf(build()))
		if g == nil { // it points to a value without size
			continue
		}

		held, err := g.Apply(guard.Held{}, guard.Event{}, nil, func(_, _ any) any { return build() })
		require.NoError(t, err, "seed %d", seed)
		own, err := g.Copy(held.State, held.Notes)
		require.NoError(t, err, "seed %d", seed)
		if seed%100 == 0 {
			runtime.GC()
		}

		require.True(t, reflect.DeepEqual(build(), own), "seed %d: the copy differs", seed)
		require.True(t, reflect.DeepEqual(scribble(build()), scribble(own)), "seed %d: the copy has other aliases", seed)
		require.True(t, reflect.DeepEqual(build(), held.State), "seed %d: the original has changed", seed)
	}
}
