package engine

import (
	"hash/maphash"
	"math"
	"reflect"
	"strings"
	"time"

	"google.golang.org/protobuf/runtime/protoimpl"
)

var fingerprintSeed = maphash.MakeSeed()

// fingerprint returns a hash of all that a value points to, and how many values that is. Like sizeOf, it leaves out what others may
// change: structs with a lock, atomic values, time zones, and the private fields of protobuf messages.
func fingerprint(value any) (sum uint64, values int64) {
	var f fingerprinter
	f.hash(reflect.ValueOf(value)) // the function has its own copy of this part, so only its references count
	f.values = 0
	for len(f.later) > 0 {
		next := f.later[len(f.later)-1]
		f.later = f.later[:len(f.later)-1]
		sum += f.hashTarget(next) // a sum, because maps have no order
	}
	return sum, f.values
}

type fingerprinter struct {
	values int64
	seen   map[reference]bool // so that shared memory counts once, and a cycle ends
	later  []reflect.Value    // pointers, slices and maps; so that a long linked list needs no deep stack
}

// reference identifies the memory of a pointer, a slice or a map.
type reference struct {
	t      reflect.Type
	at     uintptr
	length int
}

func mix(a, b uint64) uint64 { return maphash.Comparable(fingerprintSeed, [2]uint64{a, b}) }

// hashTarget covers the memory of a pointer, a slice or a map.
func (f *fingerprinter) hashTarget(v reflect.Value) (sum uint64) {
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
		f.values += 1 + int64(v.Len()/bytesPerValue)
		return mix(at, maphash.Bytes(fingerprintSeed, v.Bytes()))
	}
	return mix(at, f.hashElements(v))
}

// bytesPerValue is about how many bytes can be hashed in the time for visiting one value.
const bytesPerValue = 256

// hash covers the value itself, and leaves what it points to for later.
func (f *fingerprinter) hash(v reflect.Value) uint64 {
	f.values++
	switch kind := v.Kind(); {
	case kind == reflect.Bool && v.Bool():
		return 1
	case v.CanInt():
		return uint64(v.Int())
	case v.CanUint():
		return v.Uint()
	case v.CanFloat():
		return math.Float64bits(v.Float())
	case kind == reflect.String:
		f.values += int64(v.Len() / bytesPerValue)
		return maphash.String(fingerprintSeed, v.String())
	case kind == reflect.Interface && !v.IsNil():
		return mix(maphash.Comparable(fingerprintSeed, v.Elem().Type()), f.hash(v.Elem()))
	case kind == reflect.Array:
		return f.hashElements(v)
	case kind == reflect.Struct:
		return f.hashFields(v)
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Map:
		return f.hashReference(v)
	}
	return 0
}

func (f *fingerprinter) hashElements(v reflect.Value) (h uint64) {
	for i := range v.Len() {
		h = mix(h, f.hash(v.Index(i)))
	}
	return h
}

func (f *fingerprinter) hashFields(v reflect.Value) (h uint64) {
	t := v.Type()
	if t.NumField() == 0 || shapeOf(t).hasLock || t.PkgPath() == "sync/atomic" {
		return 0
	}
	isMessage := v.Field(0).Type() == reflect.TypeFor[protoimpl.MessageState]() // its readers note its size there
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

func (f *fingerprinter) hashReference(v reflect.Value) uint64 {
	r := reference{t: v.Type(), at: v.Pointer()}
	if v.Kind() == reflect.Slice {
		r.length = v.Len()
	}
	isZone := r.t == reflect.TypeFor[*time.Location]() // time.Local is loaded at its first use
	if !v.IsNil() && !isZone && !f.seen[r] {
		if f.seen == nil {
			f.seen = make(map[reference]bool)
		}
		f.seen[r] = true
		f.later = append(f.later, v)
	}
	return mix(uint64(r.at), uint64(r.length))
}
