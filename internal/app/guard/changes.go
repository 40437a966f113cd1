package guard

import (
	"hash/maphash"
	"math"
	"reflect"
	"strings"
	"time"

	"google.golang.org/protobuf/runtime/protoimpl"
)

// Changes reports whether f changes anything that state points to. Nobody else may use the state meanwhile. It serves
// only the tests of a program, which check Clone and Immutable with it.
func Changes(state any, f func()) bool {
	before := fingerprintOf(state)
	f()
	return fingerprintOf(state) != before
}

var fingerprintSeed = maphash.MakeSeed()

// fingerprint is the traversal for a deep hash. Hashing before and after a call shows whether it mutated a value.
type fingerprint struct {
	seen  map[reference]bool
	later []reflect.Value // references still to visit; recursion would go too deep on a long list
}

// fingerprintOf hashes all data that value points to. Go passes value itself by copy, so no function can change it.
func fingerprintOf(value any) (sum uint64) {
	var f fingerprint
	f.hash(reflect.ValueOf(value))
	for len(f.later) > 0 {
		next := f.later[len(f.later)-1]
		f.later = f.later[:len(f.later)-1]
		sum += f.hashTarget(next) // a sum, because maps have no order
	}
	return sum
}

// reference identifies the memory of a pointer, a slice or a map.
type reference struct {
	t      reflect.Type
	at     uintptr
	length int
}

func mix(a, b uint64) uint64 { return maphash.Comparable(fingerprintSeed, [2]uint64{a, b}) }

// hashTarget hashes the data that a pointer, a slice or a map refers to.
func (f *fingerprint) hashTarget(v reflect.Value) (sum uint64) {
	at := uint64(v.Pointer())
	switch {
	case v.Kind() == reflect.Pointer:
		return mix(at, f.hash(v.Elem()))
	case v.Kind() == reflect.Map:
		for entries := v.MapRange(); entries.Next(); {
			sum += mix(mix(at, f.hash(entries.Key())), f.hash(entries.Value()))
		}
		return sum
	case v.Type().Elem().Kind() == reflect.Uint8:
		return mix(at, maphash.Bytes(fingerprintSeed, v.Bytes()))
	}
	return mix(at, f.hashElements(v))
}

// hash hashes a value without following its references, which it queues for a later visit.
func (f *fingerprint) hash(v reflect.Value) uint64 {
	switch kind := v.Kind(); {
	case kind == reflect.Bool && v.Bool():
		return 1
	case v.CanInt():
		return uint64(v.Int())
	case v.CanUint():
		return v.Uint()
	case v.CanFloat():
		return math.Float64bits(v.Float())
	case v.CanComplex():
		return mix(math.Float64bits(real(v.Complex())), math.Float64bits(imag(v.Complex())))
	case kind == reflect.String:
		return maphash.String(fingerprintSeed, v.String())
	case kind == reflect.Interface && !v.IsNil():
		return mix(maphash.Comparable(fingerprintSeed, v.Elem().Type()), f.hash(v.Elem()))
	case kind == reflect.Array:
		return f.hashElements(v)
	case kind == reflect.Struct:
		return f.hashFields(v)
	case kind == reflect.Pointer || kind == reflect.Slice || kind == reflect.Map:
		return f.hashReference(v)
	}
	return 0
}

func (f *fingerprint) hashElements(v reflect.Value) (h uint64) {
	for i := range v.Len() {
		h = mix(h, f.hash(v.Index(i)))
	}
	return h
}

func (f *fingerprint) hashFields(v reflect.Value) (h uint64) {
	t := v.Type()
	// Skip atomic values and structs with a lock, because other goroutines may change them at any time.
	if t.NumField() == 0 || shapeOf(t).hasLock || t.PkgPath() == "sync/atomic" {
		return 0
	}

	// Merely reading a protobuf message can update its private fields, such as the cached size.
	isMessage := v.Field(0).Type() == reflect.TypeFor[protoimpl.MessageState]()
	for i := range t.NumField() {
		if !isMessage || isContentOfMessage(t.Field(i)) {
			h = mix(h, f.hash(v.Field(i)))
		}
	}
	return h
}

func isContentOfMessage(field reflect.StructField) bool {
	return field.IsExported() && !strings.HasPrefix(field.Name, "XXX_")
}

// hashReference hashes the address in a pointer, slice or map. It queues any data not seen yet to be hashed later.
func (f *fingerprint) hashReference(v reflect.Value) uint64 {
	r := reference{t: v.Type(), at: v.Pointer()}
	if v.Kind() == reflect.Slice {
		r.length = v.Len()
	}

	// Skip time zones. Go fills in time.Local at its first use, which would look like a mutation.
	isZone := r.t == reflect.TypeFor[*time.Location]()
	if !v.IsNil() && !isZone && !f.seen[r] {
		if f.seen == nil {
			f.seen = make(map[reference]bool)
		}
		f.seen[r] = true
		f.later = append(f.later, v)
	}
	return mix(uint64(r.at), uint64(r.length))
}
