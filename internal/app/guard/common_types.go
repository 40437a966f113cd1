package guard

import (
	"maps"
	"reflect"
	"time"
	"unsafe"

	"github.com/google/uuid"
)

// This file copies frequent types with compiled code, which is several times as fast as reflection. Above all,
// maps.Clone does not hash the keys again.

// mapCloner replaces the map in the variable at an address with a shallow copy.
type mapCloner func(variable unsafe.Pointer)

// mapCloners is indexed by the types of the key and the value.
type mapCloners map[[2]reflect.Type]mapCloner

var commonMaps = func() mapCloners {
	all := make(mapCloners)
	addMapsWithKey[string](all)
	addMapsWithKey[int](all)
	addMapsWithKey[int64](all)
	addMapsWithKey[uuid.UUID](all)
	return all
}()

func addMapsWithKey[K comparable](all mapCloners) {
	addMap[K, struct{}](all)
	addMap[K, bool](all)
	addMap[K, int](all)
	addMap[K, int64](all)
	addMap[K, float64](all)
	addMap[K, string](all)
}

func addMap[K comparable, V any](all mapCloners) {
	all[[2]reflect.Type{reflect.TypeFor[K](), reflect.TypeFor[V]()}] = func(variable unsafe.Pointer) {
		m := (*map[K]V)(variable)
		*m = maps.Clone(*m)
	}
}

// blockCloner returns the address of a shallow copy of a block, with room for capacity elements.
type blockCloner func(b block, capacity int) unsafe.Pointer

// blockClonerOf returns the blockCloner for a type of elements, or nil. Types with the same layout in memory share one.
func blockClonerOf(t reflect.Type) blockCloner {
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[time.Time]():
		return cloneBlock[time.Time]
	case kind == reflect.String:
		return cloneBlock[string]
	case kind == reflect.Int:
		return cloneBlock[int]
	case kind == reflect.Uint:
		return cloneBlock[uint]
	case kind == reflect.Int64 || kind == reflect.Uint64 || kind == reflect.Float64:
		return cloneBlock[uint64]
	case kind == reflect.Uint8 || kind == reflect.Bool:
		return cloneBlock[byte]
	}
	return nil
}

//nolint:gosec // the elements of the block have the layout of E
func cloneBlock[E any](b block, capacity int) unsafe.Pointer {
	own := make([]E, capacity)
	copy(own, unsafe.Slice((*E)(b.at), b.count))
	return unsafe.Pointer(&own[0])
}
